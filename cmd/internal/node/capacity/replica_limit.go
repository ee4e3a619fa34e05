package capacity

import (
	"context"
	"math"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
)

const (
	// spaceInterval is how often a node compares its headroom with its replica limit.
	spaceInterval = 500 * time.Millisecond
	// limitTimeout bounds the proposal of a limit.
	limitTimeout = 5 * time.Second
	// limitDelay is how long headroom must last before the limit rises. It is also the time for deleting replicas
	// that have moved, before the node sheds more.
	limitDelay = 10 * time.Second
	// reclaimTimeout is how long the node expects the space of shed replicas to come back. A compaction or an open
	// view may delay that for minutes.
	reclaimTimeout = 10 * time.Minute
	// discardDelay is how long a node is full before it discards stale replicas. If space comes back earlier,
	// they only have to catch up.
	discardDelay = 30 * time.Second
	// maxRetryDelay bounds the backoff of a node that has raised its limit for replicas that did not fit.
	maxRetryDelay = 10 * time.Minute
)

// replicaLimiter decides how many replicas fit on a node (partition.Peer.Limit). A node with enough space has no
// limit, and proposes nothing.
//
//   - If a new replica reaches the repair reserve, the limit falls to the replicas that the node has.
//   - If clients have used half of the repair reserve, the limit falls far enough to free all of it. The node sheds
//     the excess replicas if another node has space.
//   - If more than the limit would fit, it rises.
//
// Half of the repair reserve lies between the last two. This hysteresis keeps compactions from moving the limit.
//
// Replicas that writes wait for come before these rules: see urgent_repair.go. A node that stays full, because no other
// has space, discards stale replicas: see fsm.LimitReplicas.
type replicaLimiter struct {
	headroomSince time.Time // since when more than the limit would fit; zero: it would not
	fullSince     time.Time // zero: it is not full
	shedAt        time.Time // when the node last had more replicas than its limit
	beforeShed    occupancy // when it began to shed

	// Partitions differ in size, so a raise can prove wrong. The same raise is then retried with a backoff.
	raisedTo   int
	raisedAt   time.Time
	retryDelay time.Duration

	urgent urgentLimiter
}

// longerDelay returns the next step of a backoff that starts from 0.
func longerDelay(d time.Duration) time.Duration { return min(max(2*d, limitDelay), maxRetryDelay) }

// occupancy is the input of a replicaLimiter.
type occupancy struct {
	replicaUsage
	headroom      int64 // free bytes above the repair reserve
	repairReserve int64
	full          bool // it refuses new values
	refused       bool // a chunk of a new replica did not fit
	refusedUrgent bool // even one of an urgent replica
	urgent        urgentDemand
}

// capacity returns how many replicas of the typical size fit on the node.
func (o *occupancy) capacity() int {
	more := math.Floor(float64(o.headroom) / float64(max(o.typical, 1)))
	if o.typical == 0 && o.headroom >= 0 {
		more = math.Inf(1)
	}
	return int(max(0, min(float64(o.placed)+more, math.MaxInt32)))
}

// next returns the limit that should replace the given one. It may exceed the number of partitions.
func (l *replicaLimiter) next(limit int, o occupancy, now time.Time) int {
	if o.placed > limit {
		l.shedAt = now
	}

	capacity := o.capacity()
	expected := l.afterReclaim(o, now)
	if capacity <= limit || o.refused {
		l.headroomSince = time.Time{}
	} else if l.headroomSince.IsZero() {
		l.headroomSince = now
	}

	if needed, ok := l.urgent.limit(o, now); ok && (needed > limit || o.refused || o.headroom < 0) {
		return needed
	}

	switch {
	case expected.headroom < -o.repairReserve/2 && now.Sub(l.shedAt) >= limitDelay:
		if now.Sub(l.shedAt) >= reclaimTimeout {
			l.beforeShed = o
		}
		return min(limit, expected.capacity())
	case o.pending > 0 && (o.refused || o.headroom < 0):
		if o.placed < limit {
			l.retryDelay = longerDelay(l.retryDelay)
		}
		return min(limit, o.placed)
	case l.headroomSince.IsZero() || now.Sub(l.headroomSince) < limitDelay:
		return limit
	case capacity > l.raisedTo:
		l.retryDelay = 0
	case now.Sub(l.raisedAt) < l.retryDelay:
		return limit
	}

	l.raisedTo = capacity
	l.raisedAt = now
	l.headroomSince = time.Time{}
	return capacity
}

// afterReclaim returns o as it will be when the store has given back the space of replicas that were shed lately.
// Without that the node would shed for the same bytes again and again.
func (l *replicaLimiter) afterReclaim(o occupancy, now time.Time) occupancy {
	if was := &l.beforeShed; was.footprint > 0 && now.Sub(l.shedAt) < reclaimTimeout {
		o.headroom = max(o.headroom, was.headroom+int64(float64(was.footprint-o.footprint)*was.amplification))
	}
	return o
}

// shouldDiscard reports whether the node should discard the stale replicas that do not fit.
func (l *replicaLimiter) shouldDiscard(o occupancy, now time.Time) bool {
	switch {
	case !o.full || o.stale == 0:
		l.fullSince = time.Time{}
	case l.fullSince.IsZero():
		l.fullSince = now
	case now.Sub(l.fullSince) >= discardDelay && o.capacity() < o.placed:
		l.fullSince = now // the store needs time to give their space back
		return true
	}
	return false
}

// adjustLimit proposes another replica limit if the limiter wants one.
func (mgr *Manager) adjustLimit(ctx context.Context, mbr *member.Member, h *host.Host, l *replicaLimiter) {
	m := h.Map()
	refusedUrgent := mgr.refusedUrgent.Swap(false) // also on a leaving node, since backups wait for it
	self, isPeer := m.Peer(mbr.Record.Node)
	if !isPeer || self.State == partition.Leaving || m.Level < partition.CapacityLevel {
		return
	}

	headroom, bounded := mgr.headroomWithoutIndex()
	o := occupancy{headroom: headroom, repairReserve: mgr.repairReserve.Load(), refusedUrgent: refusedUrgent}
	o.refused = mgr.refused.Swap(false) || o.refusedUrgent
	if !self.Limited && headroom >= 0 && !o.refused {
		return
	}

	was := m.LimitOf(self)
	next := fsm.LimitReplicas{Limit: len(m.Table)} // it may have had a bound before its restart
	if bounded {
		o.replicaUsage = mgr.measureReplicas(h, m, self.ID)
		o.urgent = urgentDemandOn(m, self.ID)
		o.full = mgr.disk.Space().ReadOnly
		next.Limit = min(next.Limit, l.next(was, o, time.Now()))
		next.Discard = l.shouldDiscard(o, time.Now())
		if next.Discard {
			next.Limit = o.capacity()
		}
	}
	if next.Limit == was && !next.Discard {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	switch err := mbr.Raft.Propose(ctx, &next); {
	case err != nil: // a later round retries, and quorum loss is logged elsewhere
		mbr.Log.Debug("cannot report the replica limit", "error", err)
	case next.Discard:
		mbr.Log.Warn("this node stays full: it discards stale replicas, so that its other ones can catch up",
			"replica_limit", next.Limit, "replicas", o.placed)
	case !self.Limited:
		mbr.Log.Warn("this node has reached its repair reserve: other nodes take its further replicas if they have room",
			"replica_limit", next.Limit, "replicas", o.placed, "repair_reserve", o.repairReserve)
	case next.Limit > max(was, o.capacity()):
		mbr.Log.Warn("partitions have too few replicas for writes: this node offers them its repair reserve",
			"partitions", o.urgent.short, "replica_limit", next.Limit, "replicas", o.placed)
	default:
		mbr.Log.Info("this node's replica limit has changed", "from", was, "to", next.Limit)
	}
}
