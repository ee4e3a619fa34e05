package node

import (
	"slices"
	"sync"
	"time"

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
	mu    sync.Mutex
	host  *host.Host
	sizes []replicaSize // by partition; never edited in place
	next  int           // the partition to read first
	read  time.Time     // when all had been read
}

// get returns the sizes by partition. h must have a map.
func (c *sizeCache) get(h *host.Host) []replicaSize {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.host != h {
		c.host, c.sizes, c.next, c.read = h, make([]replicaSize, len(h.Map().Table)), 0, time.Time{}
	}
	if time.Since(c.read) < sizesTTL {
		return c.sizes
	}
	c.sizes = slices.Clone(c.sizes)
	for begun := time.Now(); c.next < len(c.sizes); c.next++ {
		if time.Since(begun) > sizesTimeout {
			return c.sizes
		}
		c.sizes[c.next].keys, c.sizes[c.next].bytes = h.Usage(partition.ID(c.next))
	}
	c.next, c.read = 0, time.Now()
	return c.sizes
}

// estimateKeys adds up the keys of the primaries. Partitions whose primaries do not report count as the mean of
// the others. It returns nil if none does.
func estimateKeys(nodes []NodeStatus, partitions int) *int64 {
	keys, counted := int64(0), 0
	for _, n := range nodes {
		if n.NodeReport != nil && n.Replicas != nil {
			keys, counted = keys+n.Replicas.Keys, counted+n.Primaries
		}
	}
	if counted == 0 {
		return nil
	}
	keys = int64(float64(keys) * (float64(partitions) / float64(counted)))
	return &keys
}
