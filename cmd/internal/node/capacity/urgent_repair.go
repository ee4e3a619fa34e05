package capacity

import (
	"slices"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// Urgent repair
//
// A partition below its minimum in sync refuses writes. That is an outage already, so the replicas that end it may use
// the repair reserve. Placement knows only limits, and gives room to the partitions with the fewest replicas first. So
// a node raises its limit by as many replicas as it can take, and admits only the chunks of the urgent ones.

// urgentReserve returns the part of a repair reserve that urgent replicas may take. The rest stays free. A node that
// was filled right up to its disk reserve would be full after the next write, and fail all its partitions.
func urgentReserve(repairReserve int64) int64 { return repairReserve - repairReserve/4 }

// awaitsReplica reports whether a partition refuses writes, and has a primary that can send it to another node.
func awaitsReplica(m *partition.Map, row *partition.Row) bool {
	return row.IsShort() && !m.IsSilent(row.Primary)
}

// isUrgent reports whether a partition's writes wait for its new replica on the node. If the target has more new
// replicas than the minimum needs, only the first ones are urgent. A stale replica counts as existing, even on a full
// node. A partition that waits for such a replica refuses writes until that node has room.
func isUrgent(m *partition.Map, row *partition.Row, node partition.NodeID) bool {
	ahead, isNew := replicasAhead(row, node)
	return isNew && ahead < row.MinInSync && awaitsReplica(m, row)
}

// replicasAhead counts the replicas of a target that come before the node's new one: all that exist, and the new ones
// earlier in the target. isNew is false if the target gives the node no new replica.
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

// urgentDemand is what the partitions that refuse writes need from one node.
type urgentDemand struct {
	short    int // partitions that await a replica, from any node
	unplaced int // of these, those whose targets are too short as well, and could have this node
	incoming int // urgent replicas that the targets give this node
	// preferred counts the node's new replicas that placement may serve before an urgent one, the incoming included.
	// For example, it cannot tell an urgent replica from one that only replaces that of a leaving node.
	preferred int
}

func urgentDemandOn(m *partition.Map, self partition.NodeID) (d urgentDemand) {
	highestMinInSync := fsm.MinInSync(m)
	for i := range m.Table {
		row := &m.Table[i]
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
		case len(row.Target) < row.MinInSync && !row.HasCopy(self) && !row.HasData(self):
			d.unplaced++
		}
	}
	return d
}

// urgentLimiter is the part of a replicaLimiter that makes room for urgent replicas. If one does not fit, the node
// backs off, so that the others can try.
type urgentLimiter struct {
	retryAt    time.Time
	retryDelay time.Duration // 0 if all have fitted so far
}

// limit returns the lowest replica limit that has room for the urgent replicas that the node can take. ok is false if
// there are none.
func (l *urgentLimiter) limit(o occupancy, now time.Time) (limit int, ok bool) {
	switch {
	case o.urgent.short == 0:
		*l = urgentLimiter{}
	case o.refusedUrgent && !now.Before(l.retryAt):
		l.retryDelay = longerDelay(l.retryDelay)
		l.retryAt = now.Add(l.retryDelay)
	}

	if o.full || now.Before(l.retryAt) {
		return 0, false
	}
	more := max(0, min(o.urgent.unplaced, l.fitting(o)-o.urgent.incoming))
	return o.placed + o.urgent.preferred + more, o.urgent.incoming+more > 0
}

// fitting returns how many urgent replicas the node should receive at once. Sizes differ, so any room is worth a try.
// After a failure it is one, because several can fill the room before any is complete.
func (l *urgentLimiter) fitting(o occupancy) int {
	o.headroom += urgentReserve(o.repairReserve)
	switch {
	case o.headroom <= 0:
		return 0
	case l.retryDelay > 0:
		return 1
	}
	return max(1, o.capacity()-o.placed)
}
