package router

import (
	"slices"
	"time"
)

// Watchers of one prefix consume a burst at slightly different speeds, so they need the same changes at different
// times. If each polled when it was ready, they would get different responses and never share a position again. If they
// waited for each other, the slowest would set the pace. So the fastest changefeed polls, and the others replay its
// cached responses. When partitions move, the cache is lost, and changefeeds at different positions poll separately
// until they catch up.

const (
	// maxResponseAge is how long a cached response can be reused. A client that lags further is better served by its
	// own poll, which skips overwritten values. The limit is generous, because on a CPU-starved node equally fast
	// clients can be seconds apart.
	maxResponseAge = 15 * time.Second
	// A sharedFeed caches recentBytesPerReader of responses for each changefeed after the first, up to maxRecentBytes.
	recentBytesPerReader = 2 * changefeedBufferBytes
	maxRecentBytes       = 8 << 20
)

// recentPolls indexes a poller's in-flight polls and latest responses, so that other subscriptions can reuse them.
// sharedFeed.mu guards it.
type recentPolls struct {
	byStart  map[*position][]*poll // each poll is indexed under every position in poll.starts
	answered []*poll               // completed polls, oldest first
	bytes    int                   // total size of the completed polls
}

// add records a poll that is being sent.
func (r *recentPolls) add(q *poll) {
	if r.byStart == nil {
		r.byStart = make(map[*position][]*poll)
	}
	for _, at := range q.starts {
		r.byStart[at] = append(r.byStart[at], q)
	}
}

func (r *recentPolls) remove(q *poll) {
	for _, at := range q.starts {
		r.byStart[at] = slices.DeleteFunc(r.byStart[at], func(other *poll) bool { return other == q })
		if len(r.byStart[at]) == 0 {
			delete(r.byStart, at)
		}
	}
}

// keep caches a completed poll. It then evicts the oldest responses while they are stale or the total exceeds limit
// bytes.
func (r *recentPolls) keep(q *poll, limit int) {
	q.isAnswered = true
	r.answered = append(r.answered, q)
	r.bytes += q.bytes

	for len(r.answered) > 0 && (r.bytes > limit || r.answered[0].isStale()) {
		oldest := r.answered[0]
		r.answered[0] = nil
		r.answered = r.answered[1:]
		r.bytes -= oldest.bytes
		r.remove(oldest)
	}
}

// find returns an in-flight or cached poll that subscription s can use as its next poll, or nil.
//
// Each position is created from a response. A poll that starts at that position was therefore sent after the response,
// and cannot contain older values.
func (r *recentPolls) find(s *subscription) *poll {
	cf := s.changefeed
	for _, q := range r.byStart[s.at] {
		if q.prefixes.Match(cf.prefix) && q.sentAt.After(cf.lastDirectRead) && !q.isStale() {
			return q
		}
	}
	return nil
}

func (q *poll) isStale() bool { return q.isAnswered && time.Since(q.fetchedAt) > maxResponseAge }
