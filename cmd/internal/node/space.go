package node

import (
	"context"
	"math"
	"slices"
	"sync/atomic"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
)

// Two thresholds
//
//	|<--------------- replicas --------------->|<-- repair reserve -->|<-- disk reserve -->|
//
// Clients are refused when only the disk reserve is free (limits.Disk). New replicas stop earlier, at the
// repair reserve, so a repair never takes the space that clients need. A node in memory has both, too.
//
// The node enforces this itself, chunk by chunk (admits). It also tells the cluster how many replicas it has
// room for (limit.go), so that the plan puts the others elsewhere, or lets them wait.

const (
	// By default the repair reserve is a part of the space that the node can use. What other programs keep on
	// the same disk does not count, so an empty cluster works on any disk.
	repairReserveShare      = 8
	maxDefaultRepairReserve = 8 << 30
	// maxAmplification bounds by how much replicas are taken to be larger in the store than their footprint.
	// A small store is mostly log files or unused memory, which do not grow with the replicas.
	maxAmplification = 2
)

// replicaSpace is what a node measures of its replicas and their space.
type replicaSpace struct {
	sizes         sizeCache
	backlog       atomic.Pointer[Backlog] // nil if there is none
	repairReserve atomic.Int64            // as of the last Node.updateRepairReserve
	refused       atomic.Bool             // a chunk of a new replica did not fit, and the limit has yet to follow
}

// maxRepairReserve is half of the disk, or of the memory for records.
func maxRepairReserve(s *limits.Space) int64 { return int64(s.Total / 2) }

// warnOfRepairReserve logs a warning if the configured repair reserve is capped. s is nil without a limit.
func (n *Node) warnOfRepairReserve(s *limits.Space) {
	if s != nil && int64(n.cfg.RepairReserve) > maxRepairReserve(s) {
		n.log.Warn("--repair-reserve is capped at half of this node's space, and leaves little room for replicas: give a smaller one",
			"repair_reserve", maxRepairReserve(s), "wanted", n.cfg.RepairReserve)
	}
}

// updateRepairReserve computes the repair reserve.
func (n *Node) updateRepairReserve() {
	s := n.disk.Space()
	if s == nil {
		return
	}
	reserve := min(int64(n.cfg.RepairReserve), maxRepairReserve(s))
	if n.cfg.RepairReserve == 0 {
		reserve = min((int64(n.disk.Stored()+s.Free)-int64(s.Reserve))/repairReserveShare, maxDefaultRepairReserve)
	}
	n.space.repairReserve.Store(max(reserve, 0))
}

// room returns the free bytes above both reserves, which may be negative. It asks the store, because a transfer
// fills a disk faster than limits.Disk looks. bounded is false if the node knows no limit.
func (n *Node) room() (bytes int64, bounded bool) {
	s := n.disk.Space()
	if s == nil {
		return 0, false
	}
	free, _, err := n.store.Space()
	if err != nil { // limits.Disk logs it
		free = s.Free
	}
	return int64(min(free, math.MaxInt64/2)) - int64(s.Reserve) - n.space.repairReserve.Load(), true
}

// admits returns host.Config.Admits for the membership with this id. A replica that has been in sync always
// catches up.
func (n *Node) admits(self partition.NodeID) func(*partition.Map, partition.ID, int) bool {
	return func(m *partition.Map, p partition.ID, bytes int) bool {
		if m == nil || m.Level < partition.CapacityLevel || int(p) >= len(m.Table) || m.Table[p].HasData(self) {
			return true
		}
		if room, bounded := n.room(); bounded && room < int64(bytes) {
			n.space.refused.Store(true)
			return false
		}
		return true
	}
}

// holdings are a node's replicas. Bytes are what they take in its store.
type holdings struct {
	placed  int // replicas that are in sync, or have been
	pending int // new replicas of the targets
	stale   int // placed replicas that it may discard

	footprint     int64   // of all replicas
	amplification float64 // bytes in the store for each byte of footprint

	inSyncBytes int64
	allBytes    int64 // also of replicas that are incomplete
	typical     int64 // the mean size of a placed replica; without any, of the largest incomplete one
	primaryKeys int64 // in the partitions of which the node is primary
}

// holdingsOf measures the replicas of a host, which must have a map.
func (n *Node) holdingsOf(h *host.Host, m *partition.Map, self partition.NodeID) (held holdings) {
	var all, inSync, placed, largest int64
	for p, size := range n.space.sizes.get(h) {
		row, bytes := &m.Table[p], size.footprint()
		all, largest = all+bytes, max(largest, bytes)
		switch {
		case row.HasData(self):
			held.placed, placed = held.placed+1, placed+bytes
		case slices.Contains(row.Target, self):
			held.pending++
		}
		if slices.Contains(row.InSync, self) {
			inSync += bytes
		}
		if m.IsExpendable(row, self) {
			held.stale++
		}
		if row.Primary == self {
			held.primaryKeys += size.keys
		}
	}
	held.footprint, held.amplification = all, min(float64(n.disk.Stored())/float64(max(all, 1)), maxAmplification)
	stored := func(bytes int64) int64 { return int64(math.Ceil(float64(bytes) * held.amplification)) }
	held.inSyncBytes, held.allBytes, held.typical = stored(inSync), stored(all), stored(largest)
	if held.placed > 0 {
		held.typical = stored(placed) / int64(held.placed)
	}
	return held
}

// ReplicaReport is what a node estimates of its replicas.
type ReplicaReport struct {
	Keys int64 `json:"keys"` // in the partitions of which it is primary
	Used int64 `json:"used"` // bytes of its in-sync replicas
	// Capacity is how many bytes its replicas may take before they reach the repair reserve; absent: no limit.
	Capacity      *int64   `json:"capacity,omitempty"`
	RepairReserve int64    `json:"repair_reserve"`
	Backlog       *Backlog `json:"backlog,omitempty"` // absent if it has nothing to send
}

// reportReplicas returns nil while the node has no map.
func (n *Node) reportReplicas() *ReplicaReport {
	ms := n.membership()
	h := ms.Host()
	if h == nil || h.Map() == nil {
		return nil
	}
	held := n.holdingsOf(h, h.Map(), ms.Record.Node)
	r := &ReplicaReport{
		Keys: held.primaryKeys, Used: held.inSyncBytes, RepairReserve: n.space.repairReserve.Load(), Backlog: n.space.backlog.Load(),
	}
	if room, bounded := n.room(); bounded {
		capacity := max(0, held.allBytes+room)
		r.Capacity = &capacity
	}
	return r
}

// spaces asks all nodes what they have for replicas, for partition.Shortfall. It takes up to joinrpc.InfoTimeout if
// a node hangs.
func (n *Node) spaces(ctx context.Context, ms *member.Member, v health.View) map[partition.NodeID]partition.Space {
	reports, _ := askReports(ctx, ms, v)
	reports[ms.Record.Node] = n.report()
	return spacesOf(reports)
}

// spacesOf leaves out nodes of older releases, which report nothing of their replicas.
func spacesOf(reports map[partition.NodeID]*NodeReport) map[partition.NodeID]partition.Space {
	spaces := make(map[partition.NodeID]partition.Space)
	for id, r := range reports {
		switch r := r.Replicas; {
		case r == nil:
		case r.Capacity == nil:
			spaces[id] = partition.Space{Used: r.Used, Capacity: partition.Unlimited}
		default:
			spaces[id] = partition.Space{Used: r.Used, Capacity: *r.Capacity}
		}
	}
	return spaces
}
