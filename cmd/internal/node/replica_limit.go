package node

import (
	"context"
	"math"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
)

const (
	// spaceInterval is how often a node compares its room with its replica limit.
	spaceInterval = 500 * time.Millisecond
	// limitTimeout bounds the proposal of a limit.
	limitTimeout = 5 * time.Second
	// limitDelay is how long room must last before the limit rises. It is also how long the node has to delete
	// the replicas that have moved before it sheds more.
	limitDelay = 10 * time.Second
	// reclaimTimeout is how long the space of these replicas is expected back. A compaction or an open view may
	// delay that for minutes.
	reclaimTimeout = 10 * time.Minute
	// discardAfter is how long a node is full before it discards stale replicas. If space comes back earlier,
	// they only have to catch up.
	discardAfter = 30 * time.Second
	// maxRetryDelay bounds the backoff of a node that has raised its limit for replicas that did not fit.
	maxRetryDelay = 10 * time.Minute
)

// limiter decides how many replicas a node has room for (partition.Peer.Limit). A node with enough room has no
// limit, and proposes nothing.
//
//   - If a new replica reaches the repair reserve, the limit falls to the replicas that the node has.
//   - If clients have used half of the repair reserve, the limit falls so far that all of it would be free.
//     The plan moves these replicas if another node has room.
//   - If there is room for more than the limit, it rises.
//
// Between the last two lies half of the repair reserve, so the limit does not follow every compaction.
//
// A node that stays full, because no other one has room, discards stale replicas: see fsm.LimitReplicas.
type limiter struct {
	roomSince  time.Time // since when more than the limit would fit; zero: it would not
	fullSince  time.Time // zero: it is not full
	shedAt     time.Time // when the node last had more replicas than its limit
	beforeShed occupancy // when it began to shed

	// Partitions differ in size, so a raise can prove wrong. The same one is then tried less and less often.
	raisedTo   int
	raisedAt   time.Time
	retryDelay time.Duration
}

// occupancy is what a limiter decides by.
type occupancy struct {
	holdings
	room          int64 // free bytes above the repair reserve
	repairReserve int64
	full          bool // it refuses new values
	refused       bool // a chunk of a new replica did not fit
}

// fits returns how many replicas of the typical size the node has room for.
func (o *occupancy) fits() int {
	more := math.Floor(float64(o.room) / float64(max(o.typical, 1)))
	if o.typical == 0 && o.room >= 0 {
		more = math.Inf(1)
	}
	return int(max(0, min(float64(o.placed)+more, math.MaxInt32)))
}

// next returns the limit that the node should have instead of this one. It may be above the number of
// partitions.
func (l *limiter) next(limit int, o occupancy, now time.Time) int {
	if o.placed > limit {
		l.shedAt = now
	}
	fits, expected := o.fits(), l.afterReclaim(o, now)
	if fits <= limit || o.refused {
		l.roomSince = time.Time{}
	} else if l.roomSince.IsZero() {
		l.roomSince = now
	}
	switch {
	case expected.room < -o.repairReserve/2 && now.Sub(l.shedAt) >= limitDelay:
		if now.Sub(l.shedAt) >= reclaimTimeout {
			l.beforeShed = o
		}
		return min(limit, expected.fits())
	case o.pending > 0 && (o.refused || o.room < 0):
		if o.placed < limit {
			l.retryDelay = min(max(2*l.retryDelay, limitDelay), maxRetryDelay)
		}
		return min(limit, o.placed)
	case l.roomSince.IsZero() || now.Sub(l.roomSince) < limitDelay:
		return limit
	case fits > l.raisedTo:
		l.retryDelay = 0
	case now.Sub(l.raisedAt) < l.retryDelay:
		return limit
	}
	l.raisedTo, l.raisedAt, l.roomSince = fits, now, time.Time{}
	return fits
}

// afterReclaim returns o as it will be when the store has given back the space of replicas that were shed lately.
// Without that the node would shed for the same bytes again and again.
func (l *limiter) afterReclaim(o occupancy, now time.Time) occupancy {
	if was := &l.beforeShed; was.footprint > 0 && now.Sub(l.shedAt) < reclaimTimeout {
		o.room = max(o.room, was.room+int64(float64(was.footprint-o.footprint)*was.amplification))
	}
	return o
}

// discards reports whether the node should discard the stale replicas that do not fit.
func (l *limiter) discards(o occupancy, now time.Time) bool {
	switch {
	case !o.full || o.stale == 0:
		l.fullSince = time.Time{}
	case l.fullSince.IsZero():
		l.fullSince = now
	case now.Sub(l.fullSince) >= discardAfter && o.fits() < o.placed:
		l.fullSince = now // the store needs time to give their space back
		return true
	}
	return false
}

// watchSpace keeps the repair reserve, the replica limit and the backlog of a membership up to date, until ctx
// ends.
func (n *Node) watchSpace(ctx context.Context, ms *member.Member) {
	var l limiter
	var meter backlogMeter
	for n.updateRepairReserve(); clock.SleepWithJitter(ctx, spaceInterval) == nil; n.updateRepairReserve() {
		if h := ms.Host(); ms == n.membership() && h != nil && h.Map() != nil {
			m := h.Map()
			n.space.backlog.Store(meter.observe(unsentOf(h, m, ms.Record.Node), m, time.Now()))
			n.adjustLimit(ctx, ms, h, &l)
		}
	}
}

// adjustLimit proposes another replica limit if the limiter wants one.
func (n *Node) adjustLimit(ctx context.Context, ms *member.Member, h *host.Host, l *limiter) {
	m := h.Map()
	self, isPeer := m.Peer(ms.Record.Node)
	if !isPeer || self.State == partition.Leaving || m.Level < partition.CapacityLevel {
		return
	}
	room, bounded := n.room()
	o := occupancy{room: room, repairReserve: n.space.repairReserve.Load(), refused: n.space.refused.Swap(false)}
	if !self.Limited && room >= 0 && !o.refused {
		return
	}
	was, next := m.LimitOf(self), fsm.LimitReplicas{Limit: len(m.Table)} // it may have had a bound before its restart
	if bounded {
		o.holdings, o.full = n.holdingsOf(h, m, self.ID), n.disk.Space().ReadOnly
		next.Limit = min(next.Limit, l.next(was, o, time.Now()))
		if next.Discard = l.discards(o, time.Now()); next.Discard {
			next.Limit = o.fits()
		}
	}
	if next.Limit == was && !next.Discard {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	switch err := ms.Raft.Propose(ctx, &next); {
	case err != nil: // a later round tries again, and a lost quorum has log lines of its own
		ms.Log.Debug("cannot report the replica limit", "error", err)
	case next.Discard:
		ms.Log.Warn("this node stays full: it discards stale replicas, so that its other ones can catch up",
			"replica_limit", next.Limit, "replicas", o.placed)
	case !self.Limited:
		ms.Log.Warn("this node has reached its repair reserve: other nodes take its further replicas if they have room",
			"replica_limit", next.Limit, "replicas", o.placed, "repair_reserve", o.repairReserve)
	default:
		ms.Log.Info("this node's replica limit has changed", "from", was, "to", next.Limit)
	}
}
