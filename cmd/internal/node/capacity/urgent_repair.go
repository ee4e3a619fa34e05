package capacity

import (
	"slices"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// Urgent repair
//
// A partition with fewer than MinInSync in-sync replicas rejects writes. The new replicas that would end this outage
// are urgent, and may use the repair reserve. Placement considers only replica limits, and serves the partitions with
// the fewest replicas first. So a node raises its limit by the number of urgent replicas that fit, and admits only
// their chunks into the reserve.

// urgentReserve returns how much of the repair reserve a new replica may use if writes are waiting for it. The rest
// stays free, because a node filled right up to its disk reserve would be full after the next write, and reject writes
// to all its partitions.
func urgentReserve(repairReserve int64) int64 { return repairReserve - repairReserve/4 }

// awaitsReplica reports whether a partition has too few in-sync replicas for writes, and a live primary from which to
// build another.
func awaitsReplica(m *partition.Map, row *partition.Row) bool {
	return row.IsShort() && !m.IsDown(row.Primary)
}

// isUrgent reports whether a partition's writes are waiting for its new replica on the node. If the target has more new
// replicas than MinInSync requires, only the first ones are urgent. A stale replica counts towards the minimum even on
// a full node, so its partition may reject writes until that node has space.
func isUrgent(m *partition.Map, row *partition.Row, node partition.NodeID) bool {
	ahead, isNew := replicasAhead(row, node)
	return isNew && ahead < row.MinInSync && awaitsReplica(m, row)
}

// replicasAhead counts the target's replicas that rank before the node's new replica: all existing replicas, and new
// replicas earlier in the target. isNew is false if the target gives the node no new replica.
func replicasAhead(row *partition.Row, node partition.NodeID) (ahead int, isNew bool) {
	at := slices.Index(row.Target, node)
	if at < 0 || row.HasData(node) {
		return 0, false
	}
	for i, id := range row.Target {
		if i < at || row.HasData(id) {
			ahead++
		}
	}
	return ahead, true
}

// urgentDemand counts the replicas that unwritable partitions need from one node.
type urgentDemand struct {
	short int // partitions that await a replica, from any node
	// unplaced counts the unwritable partitions whose target has fewer than MinInSync nodes, and could include this
	// node.
	unplaced int
	incoming int // urgent replicas that the targets give this node
	// preferred counts the node's new replicas that writes are waiting for, plus those that placement may rank equally
	// high, such as the replacement for a leaving node's replica. The replica limit must cover all of them.
	preferred int
}

func urgentDemandOn(m *partition.Map, self partition.NodeID) (d urgentDemand) {
	highestMinInSync := fsm.MinInSync(m)
	for i := range m.Rows {
		row := &m.Rows[i]
		if ahead, isNew := replicasAhead(row, self); isNew && ahead < highestMinInSync {
			d.preferred++
		}

		if !awaitsReplica(m, row) {
			continue
		}
		d.short++
		switch {
		case isUrgent(m, row, self):
			d.incoming++
		case len(row.Target) < row.MinInSync && !row.HasReplica(self) && !row.HasData(self):
			d.unplaced++
		}
	}
	return d
}

// urgentLimiter raises the replica limit for urgent replicas, which a partition needs before it can accept writes. If
// such a replica does not fit, the node backs off, so that other nodes can try.
type urgentLimiter struct {
	retryAt    time.Time
	retryDelay time.Duration // 0 until an urgent replica fails to fit
}

// limit returns the lowest replica limit that lets the node receive as many urgent replicas as fit. ok is false if none
// is needed, none fits, or the node is backing off.
func (l *urgentLimiter) limit(o occupancy, now time.Time) (limit int, ok bool) {
	switch {
	case o.urgent.short == 0:
		*l = urgentLimiter{}
	case o.urgentChunkRejected && !now.Before(l.retryAt):
		l.retryDelay = longerDelay(l.retryDelay)
		l.retryAt = now.Add(l.retryDelay)
	}

	if o.full || now.Before(l.retryAt) {
		return 0, false
	}
	more := max(0, min(o.urgent.unplaced, l.maxConcurrent(o)-o.urgent.incoming))
	return o.placed + o.urgent.preferred + more, o.urgent.incoming+more > 0
}

// maxConcurrent returns how many urgent replicas the node should receive concurrently. With any free space it allows at least
// one, because replicas differ in size. After a failure it allows only one, because several could fill the space before
// any is complete.
func (l *urgentLimiter) maxConcurrent(o occupancy) int {
	o.headroom += urgentReserve(o.repairReserve)
	switch {
	case o.headroom <= 0:
		return 0
	case l.retryDelay > 0:
		return 1
	}
	return max(1, o.capacity()-o.placed)
}
