package chaos

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// size says how much data a cluster has before the first fault. The zero value means little.
type size string

const (
	// large fills the partition of the constantly incremented hotCounter key, so that many writes arrive during a
	// transfer of that partition.
	large size = "large partition"
	// full fills in-memory nodes so far that they have no space for the replicas of a lost node.
	full size = "nearly full"
)

const (
	// largePartitionBytes is about the size of each partition in a cluster of 60 GB.
	largePartitionBytes = 58 << 20
	// An in-memory node can store half of its memory limit.
	fullMemoryLimit = "GOMEMLIMIT=256MiB"
	fullSpace       = 128 << 20
	// targetUsage is the fraction of fullSpace to fill on each node. It is just below 0.77, at which a node stops
	// accepting new replicas.
	targetUsage    = 0.7
	usageTolerance = 0.05
	// maxFillRounds bounds fillEvenly. Five nodes need less than half as many rounds.
	maxFillRounds = 100
	// replaceAfter is how long a full cluster waits for a dead node before it repairs.
	replaceAfter = 5 * time.Second
)

func isLarge(c *cluster) bool { return c.size == large }
func isFull(c *cluster) bool  { return c.size == full }

// fill writes filler keys until the cluster holds as much data as its size requires.
func (r *run) fill() error {
	c := r.cluster
	switch {
	case isLarge(c):
		b := newBallast(c.partitions)
		return r.workload.putAll(b.take(harness.PartitionOf(hotCounter, c.partitions), largePartitionBytes/ballastValueBytes))
	case isFull(c):
		return r.fillEvenly()
	}
	return nil
}

// fillEvenly adds one value to each partition until the nodes use targetUsage on average. It measures the usage,
// because a record takes up to an eighth more than its value. With so few values, hashing alone would fill the nodes
// unevenly.
func (r *run) fillEvenly() error {
	c := r.cluster
	b := newBallast(r.cluster.partitions)
	for range maxFillRounds {
		usages := make([]float64, len(c.members))
		mean := 0.0
		for i, m := range c.members {
			stored, err := m.Metric("dht_stored_bytes")
			if err != nil {
				return err
			}
			usages[i] = stored / fullSpace
			mean += usages[i] / float64(len(usages))
		}

		if mean >= targetUsage {
			if slices.Min(usages) < targetUsage-usageTolerance || slices.Max(usages) > targetUsage+usageTolerance {
				return fmt.Errorf("rejected: the nodes use %.2f of their space, want %.2f", usages, targetUsage)
			}
			r.log("the nodes use %.2f of their space", usages)
			return nil
		}

		var keys []string
		for p := range c.partitions {
			keys = append(keys, b.take(p, 1)...)
		}
		if err := r.workload.putAll(keys); err != nil {
			return err
		}
	}
	return fmt.Errorf("rejected: the nodes are not full after %d values in each partition", maxFillRounds)
}

// ballast generates unique filler keys for chosen partitions.
type ballast struct {
	unused [][]string // by partition
	next   int
}

func newBallast(partitions int) *ballast { return &ballast{unused: make([][]string, partitions)} }

func (b *ballast) take(p, count int) (keys []string) {
	for ; len(b.unused[p]) < count; b.next++ {
		key := fmt.Sprint(ballastPrefix, b.next)
		of := harness.PartitionOf(key, len(b.unused))
		b.unused[of] = append(b.unused[of], key)
	}
	keys, b.unused[p] = b.unused[p][:count:count], b.unused[p][count:]
	return keys
}
