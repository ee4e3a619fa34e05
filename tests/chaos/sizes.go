package chaos

import (
	"fmt"
	"time"

	"pipelinedht/tests/harness"
)

// size says how much data a cluster has before the first fault. The zero value means little.
type size string

const (
	// large makes the hot counter's partition so large that its transfer is slow compared with the writes.
	large size = "large partition"
	// full fills in-memory nodes so far that they have no space for the replicas of a lost node.
	full size = "nearly full"
)

const (
	// largePartitionBytes is about the size of each partition in a cluster of 60 GB.
	largePartitionBytes = 58 << 20
	// targetUsage is the fraction of its space that each node of a full cluster uses. Its space is half its memory limit.
	targetUsage     = 0.7
	fullMemoryLimit = "GOMEMLIMIT=256MiB"
	// replaceAfter is how long a full cluster waits for a dead node before it repairs.
	replaceAfter = 5 * time.Second
)

func isLarge(c *cluster) bool { return c.size == large }
func isFull(c *cluster) bool  { return c.size == full }

// fill writes ballast until the cluster has its size.
func (r *run) fill() error {
	c := r.cluster
	if isLarge(c) {
		hotPartition := harness.PartitionOf(hotCounter, c.partitions)
		return r.workload.putAll(ballastKeys(largePartitionBytes, func(key string) bool { return harness.PartitionOf(key, c.partitions) == hotPartition }))
	}
	if !isFull(c) {
		return nil
	}
	stored, space, err := c.members[0].space()
	if err != nil {
		return err
	}
	missing := (targetUsage*space - stored) * float64(len(c.members)) / replicas
	if err := r.workload.putAll(ballastKeys(int(missing), func(string) bool { return true })); err != nil {
		return err
	}
	return harness.Concurrently(c.members, func(m *member) error {
		return harness.PollEvery(retryInterval, mapChangeTimeout, func() error { // the metrics lag
			stored, space, err := m.space()
			if used := stored / space; err == nil && (used < targetUsage-0.07 || used > targetUsage+0.07) {
				err = fmt.Errorf("rejected: %s uses %.2f of its space, want %.2f", m.Name, used, targetUsage)
			}
			return err
		})
	})
}

// ballastKeys returns keys that pass accept and whose values add up to about this many bytes.
func ballastKeys(bytes int, accept func(key string) bool) (keys []string) {
	for n := 0; len(keys) < bytes/ballastValueBytes; n++ {
		if key := fmt.Sprint(ballastPrefix, n); accept(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// space returns the bytes that a node has stored, and its capacity.
func (m *member) space() (stored, all float64, err error) {
	if stored, err = m.Metric("dht_stored_bytes"); err != nil {
		return 0, 0, err
	}
	free, err := m.Metric("dht_disk_free_bytes")
	return stored, stored + free, err
}
