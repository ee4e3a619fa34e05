package router

import (
	"slices"
	"time"
)

// The watchers of one prefix take a burst at slightly different speeds, so they ask for the same changes at different
// times. If each polled when it was ready, they would get different responses, and never have one position again. If
// they waited for each other, the slowest would set the pace. So the first one polls, and the others follow it through
// the same responses. A move of partitions ends that: those that are apart then stay so until they have caught up.

const (
	// maxResponseAge is how long a response can be reused. A client that lags more is better off with a poll of its own,
	// which skips the values that were overwritten meanwhile. On a node that is short of CPU, equally quick clients can be
	// seconds apart.
	maxResponseAge = 15 * time.Second
	// A feed keeps recentBytesPerFollower of responses for each changefeed but one, and at most maxRecentBytes.
	recentBytesPerFollower = 2 * changefeedBufferBytes
	maxRecentBytes         = 8 << 20
)

// recentPolls has a poller's open polls and its latest responses. sharedFeed.mu guards it.
type recentPolls struct {
	byStart  map[*position][]*poll // each poll is under all its starts
	answered []*poll               // the oldest is first
	bytes    int                   // of answered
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

// remove undoes add.
func (r *recentPolls) remove(q *poll) {
	for _, at := range q.starts {
		r.byStart[at] = slices.DeleteFunc(r.byStart[at], func(other *poll) bool { return other == q })
		if len(r.byStart[at]) == 0 {
			delete(r.byStart, at)
		}
	}
}

// keep records that a poll has its response. It evicts the responses that are too old, or exceed a limit in bytes.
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

// find returns a poll that a subscription can take as its own next one, or nil.
//
// A position is made from a response. So a poll that starts there was sent after that response, and has no older values.
func (r *recentPolls) find(s *subscription) *poll {
	cf := s.changefeed
	for _, q := range r.byStart[s.at] {
		if q.prefixes.Match(cf.prefix) && q.sentAt.After(cf.lastOwnRead) && !q.isStale() {
			return q
		}
	}
	return nil
}

func (q *poll) isStale() bool { return q.isAnswered && time.Since(q.fetchedAt) > maxResponseAge }
