package capacity

import (
	"math"
	"slices"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
)

const (
	// sizesTTL is how long the sizes of the replicas are reused.
	sizesTTL = time.Second
	// sizesTimeout bounds one reading of them, because a status request waits for it. The next reading
	// continues where this one has stopped.
	sizesTimeout = 100 * time.Millisecond
	// keyOverhead is about what a key takes in the store beyond its own bytes and its value.
	keyOverhead = 32
)

// replicaSize is the estimated size of one replica before compression.
type replicaSize struct{ keys, bytes int64 }

// footprint returns about what the replica takes in a store without compression or garbage.
func (s replicaSize) footprint() int64 { return s.bytes + s.keys*keyOverhead }

// sizeCache has the sizes of a node's replicas. It reads them on demand, so a node pays nothing while nobody asks.
type sizeCache struct {
	turn   chan struct{} // of capacity 1; a lock that is held across reads of the disk, so that simulated time passes
	host   *host.Host
	sizes  []replicaSize // by partition; never edited in place
	next   int           // the partition to read first
	readAt time.Time     // when all had been read
}

// get returns the sizes by partition. h must have a map.
func (c *sizeCache) get(h *host.Host, self partition.NodeID) []replicaSize {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()

	if c.host != h {
		c.host = h
		c.sizes = make([]replicaSize, len(h.Map().Table))
		c.next = 0
		c.readAt = time.Time{}
	}
	if time.Since(c.readAt) < sizesTTL {
		return c.sizes
	}

	c.sizes = slices.Clone(c.sizes)
	for start := time.Now(); c.next < len(c.sizes); c.next++ {
		if time.Since(start) > sizesTimeout {
			if c.readAt.IsZero() {
				extrapolate(c.sizes, c.next, h.Map().Table, self)
			}
			return c.sizes
		}
		c.sizes[c.next].keys, c.sizes[c.next].bytes = h.Usage(partition.ID(c.next))
	}

	c.next = 0
	c.readAt = time.Now()
	return c.sizes
}

// extrapolate gives the node's replicas from unread on the mean size of those before. Keys are spread by hash, so that
// is close.
func extrapolate(sizes []replicaSize, unread int, table []partition.Row, self partition.NodeID) {
	var sum replicaSize
	var count int64
	for p := range sizes {
		if !table[p].HasData(self) {
			continue
		}

		if p < unread {
			sum.keys += sizes[p].keys
			sum.bytes += sizes[p].bytes
			count++
		} else if count > 0 {
			sizes[p] = replicaSize{sum.keys / count, sum.bytes / count}
		}
	}
}

// replicaUsage counts a node's replicas, and the bytes that they take in its store.
type replicaUsage struct {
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

// measureReplicas measures the replicas of a host, which must have a map.
func (mgr *Manager) measureReplicas(h *host.Host, m *partition.Map, self partition.NodeID) (usage replicaUsage) {
	var all, inSync, placed, largest int64
	for p, size := range mgr.sizes.get(h, self) {
		row := &m.Table[p]
		bytes := size.footprint()
		all += bytes
		largest = max(largest, bytes)

		switch {
		case row.HasData(self):
			usage.placed++
			placed += bytes
		case slices.Contains(row.Target, self):
			usage.pending++
		}

		if slices.Contains(row.InSync, self) {
			inSync += bytes
		}
		if m.IsExpendable(row, self) {
			usage.stale++
		}
		if row.Primary == self {
			usage.primaryKeys += size.keys
		}
	}

	withoutIndex := max(int64(mgr.disk.Stored())-mgr.store.IndexBytes(), 0)
	usage.footprint = all
	usage.amplification = min(float64(withoutIndex)/float64(max(all, 1)), maxAmplification)

	stored := func(bytes int64) int64 { return int64(math.Ceil(float64(bytes) * usage.amplification)) }
	usage.inSyncBytes = stored(inSync)
	usage.allBytes = stored(all)
	usage.typical = stored(largest)
	if usage.placed > 0 {
		usage.typical = stored(placed) / int64(usage.placed)
	}
	return usage
}

// Report returns nil while mbr has no map.
func (mgr *Manager) Report(mbr *member.Member) *status.ReplicaReport {
	h := mbr.Host()
	if h == nil || h.Map() == nil {
		return nil
	}

	usage := mgr.measureReplicas(h, h.Map(), mbr.Record.Node)
	r := &status.ReplicaReport{
		Keys: usage.primaryKeys, Used: usage.inSyncBytes, RepairReserve: mgr.repairReserve.Load(), Backlog: mgr.backlog.Load(),
	}
	if headroom, bounded := mgr.headroomWithoutIndex(); bounded {
		capacity := max(0, usage.allBytes+headroom)
		r.Capacity = &capacity
	}
	return r
}

// Spaces returns each node's space for replicas. It leaves out nodes of older releases, which
// report nothing of their replicas.
func Spaces(reports map[partition.NodeID]*status.NodeReport) map[partition.NodeID]partition.Space {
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
