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
	// sizesTTL is how long replica sizes are cached, unless the map changes.
	sizesTTL = time.Second
	// sizesTimeout limits one refresh of the sizes, because a status request waits for it. The next refresh continues
	// where the previous one stopped.
	sizesTimeout = 100 * time.Millisecond
	// keyOverhead is the store's approximate overhead per key, in bytes.
	keyOverhead = 32
)

// replicaSize is the estimated size of one replica before compression.
type replicaSize struct{ keys, bytes int64 }

// footprint estimates the replica's bytes in the store, ignoring compression and garbage.
func (s replicaSize) footprint() int64 { return s.bytes + s.keys*keyOverhead }

// sizeCache caches the sizes of a node's replicas, and refreshes them only on demand.
type sizeCache struct {
	// lock is held across disk reads. It is a channel, because waiting on a mutex would stop simulated
	// time.
	lock   chan struct{}
	host   *host.Host
	sizes  []replicaSize // by partition; never edited in place
	next   int           // the partition at which the next refresh starts
	readAt time.Time     // when a refresh last reached the final partition
	// version is the map's version when the latest refresh began. A newer map may list a replica as in sync that was empty then.
	version partition.RingVersion
}

// get returns the sizes by partition. m is the host's map.
func (c *sizeCache) get(h *host.Host, m *partition.Map, self partition.NodeID) []replicaSize {
	c.lock <- struct{}{}
	defer func() { <-c.lock }()

	if c.host != h {
		c.host = h
		c.sizes = make([]replicaSize, len(m.Rows))
		c.next = 0
		c.readAt = time.Time{}
	}
	if time.Since(c.readAt) < sizesTTL && m.Version <= c.version {
		return c.sizes
	}

	c.version = m.Version
	c.sizes = slices.Clone(c.sizes)
	for start := time.Now(); c.next < len(c.sizes); c.next++ {
		if time.Since(start) > sizesTimeout {
			if c.readAt.IsZero() {
				extrapolate(c.sizes, c.next, m.Rows, self)
			}
			return c.sizes
		}
		c.sizes[c.next].keys, c.sizes[c.next].bytes = h.Usage(partition.ID(c.next))
	}

	c.next = 0
	c.readAt = time.Now()
	return c.sizes
}

// extrapolate fills in the sizes of the node's replicas in sizes[unread:], using the mean size of its replicas in
// sizes[:unread]. The estimate is close, because keys are spread by hash.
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
	pending int // new replicas that the node has yet to receive
	stale   int // placed replicas that are out of sync and may be discarded

	footprint     int64   // estimated bytes of all replicas, ignoring compression and garbage
	amplification float64 // bytes in the store for each byte of footprint

	inSyncBytes int64
	allBytes    int64 // includes incomplete replicas
	// typicalBytes is the mean size of the placed replicas. If there are none, it is the size of the largest incomplete
	// replica.
	typicalBytes int64
	primaryKeys  int64 // keys in the partitions for which the node is primary
}

// measureReplicas measures the replicas of a host, which must have a map.
func (mgr *Manager) measureReplicas(h *host.Host, m *partition.Map, self partition.NodeID) (usage replicaUsage) {
	var all, inSync, placed, largest int64
	for p, size := range mgr.sizes.get(h, m, self) {
		row := &m.Rows[p]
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

	withoutIndex := max(int64(mgr.disk.Stored())-mgr.store.IndexBytes()-mgr.store.RetainedBytes(), 0)
	usage.footprint = all
	usage.amplification = min(float64(withoutIndex)/float64(max(all, 1)), maxAmplification)

	stored := func(bytes int64) int64 { return int64(math.Ceil(float64(bytes) * usage.amplification)) }
	usage.inSyncBytes = stored(inSync)
	usage.allBytes = stored(all)
	usage.typicalBytes = stored(largest)
	if usage.placed > 0 {
		usage.typicalBytes = stored(placed) / int64(usage.placed)
	}
	return usage
}

// Report returns the node's replica statistics for the status, or nil while mbr has no map.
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

// Spaces returns each node's space for replicas. It leaves out nodes that have not opened their replicas yet.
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
