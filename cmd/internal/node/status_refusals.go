package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"pipelinedht/partition/kv"
	"pipelinedht/partition/notify"
)

// A node whose limits are too low for its clients is healthy by every other measure, so it logs and reports each limit that
// keeps refusing requests. A streak is a series of samples with new refusals, whose gaps are shorter than maxRefusalGap. It
// is reported once it spans minRefusalTime, so that a single burst is not.
const (
	refusalSampleInterval = 5 * time.Second
	minRefusalTime        = 10 * time.Second
	maxRefusalGap         = 30 * time.Second
)

// limitUsage describes each of the node's limits, by its name in the metrics.
func (n *Node) limitUsage() map[string]kv.LimitUsage {
	partitions := 0
	if m := n.membership().Raft.Map(); m != nil {
		partitions = len(m.Rows)
	}

	limits := n.service.LimitUsage(partitions)
	if h := n.membership().Host(); h != nil {
		limits["peer_reply_bytes"] = h.ReplyUsage()
	}
	if h := n.port.handshakes; h != nil {
		limits["tls_handshakes"] = kv.LimitUsage{Size: int64(h.Limit), Used: h.Queued.Load(), Rejected: h.Dropped.Load()}
	}
	return limits
}

// watchRefusals samples the node's limits until ctx is done.
func (n *Node) watchRefusals(ctx context.Context) {
	for notify.Sleep(ctx, refusalSampleInterval); ctx.Err() == nil; notify.Sleep(ctx, refusalSampleInterval) {
		limits := n.limitUsage()
		delete(limits, "connections") // closing an idle connection harms nobody; status.Evicting reports the others
		n.refusals.sample(time.Now(), limits, n.log)
	}
}

// refusals tracks the latest streak of each limit. The zero value is ready, and it is safe for concurrent use.
type refusals struct {
	mu      sync.Mutex
	streaks map[string]refusalStreak
}

type refusalStreak struct {
	usage       kv.LimitUsage // at the latest sample
	first, last time.Time     // the streak's first and latest sample with new refusals
}

func (s refusalStreak) isOngoing(now time.Time) bool {
	return s.last.Sub(s.first) >= minRefusalTime && now.Sub(s.last) < maxRefusalGap
}

// sample extends the streaks, and logs each of them once.
func (r *refusals) sample(now time.Time, limits map[string]kv.LimitUsage, log *slog.Logger) {
	r.mu.Lock()
	previous := r.streaks
	r.mu.Unlock()

	streaks := make(map[string]refusalStreak)
	for name, usage := range limits {
		s := previous[name]
		if usage.Rejected > s.usage.Rejected {
			if now.Sub(s.last) >= maxRefusalGap {
				s.first = now
			}
			s.last = now
		}
		s.usage = usage
		streaks[name] = s

		if s.isOngoing(now) && !previous[name].isOngoing(now) {
			log.Warn("this node keeps refusing requests, because it has reached a limit: "+kv.LimitRemedy(name), "limit", name, "size", usage.Size)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.streaks = streaks
}

// ongoing returns the value for status.NodeReport.Refusing.
func (r *refusals) ongoing() map[string]int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	sizes := make(map[string]int64)
	for name, s := range r.streaks {
		if s.isOngoing(time.Now()) {
			sizes[name] = s.usage.Size
		}
	}
	return sizes
}
