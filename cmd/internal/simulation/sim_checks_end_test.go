package simulation

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

// awaitQuiescence waits until the cluster is healthy and idle, and its replicas are equal. Faults and clients must have
// stopped. This can take minutes, because keys are still expiring and slow nodes must wait out their cooldown.
func (c *cluster) awaitQuiescence(members []string) {
	c.t.Helper()
	c.eventually(6*time.Minute, "quiescent", func() error {
		before := c.activity(members)
		time.Sleep(5 * time.Second)
		if after := c.activity(members); after != before {
			return fmt.Errorf("it is still at work:\n%sand then\n%s", before, after)
		}

		for _, name := range members {
			if s := c.node(name).Membership().Host().Status(); s.Waiting+len(s.Transfers) > 0 {
				return fmt.Errorf("%s has %d operations in flight, and the transfers %+v", name, s.Waiting, s.Transfers)
			}
		}
		if s := c.status(members[0]); s.Health != status.Healthy || !s.Settled {
			return fmt.Errorf("%s: %s", s.Summary, s.Reasons)
		}
		return c.compareReplicas(members)
	})
}

// activity returns counters that rise with every election, proposal and write.
func (c *cluster) activity(members []string) string {
	var text strings.Builder
	for _, name := range members {
		var entries partition.Seq
		for _, r := range c.storedReplicas(name) {
			entries += r.Position.Last.Seq
		}
		raft := c.node(name).Membership().Raft.Status()
		fmt.Fprintf(&text, "%s: Raft's term %d and index %d, %d entries\n", name, raft.Term, raft.LastIndex, entries)
	}
	return text.String()
}

func (c *cluster) storedReplicas(name string) []storage.Replica {
	n := c.node(name)
	replicas, err := n.Store().Replicas(n.Membership().Record.Generation)
	harness.Must(c.t, err)
	return replicas
}

// compareReplicas checks that all in-sync replicas of a partition have the same records.
func (c *cluster) compareReplicas(members []string) error {
	ring := c.node(members[0]).Ring()
	digests := make(map[partition.NodeID]map[partition.ID]uint64)
	for _, name := range members {
		digests[c.node(name).Membership().Record.Node] = c.digestReplicas(name)
	}

	for p, row := range ring.Rows {
		for _, id := range row.InSync {
			if digests[id][partition.ID(p)] != digests[row.Primary][partition.ID(p)] {
				return fmt.Errorf("partition %d differs between %v and its primary %v", p, id, row.Primary)
			}
		}
	}
	return nil
}

// digestReplicas returns a hash of the records of each replica; 0 for an empty one.
func (c *cluster) digestReplicas(name string) map[partition.ID]uint64 {
	store := c.node(name).Store()
	digests := make(map[partition.ID]uint64)
	for _, r := range c.storedReplicas(name) {
		var keys [][]byte
		harness.Must(c.t, store.Keys(r.Slot, nil, func(key []byte, _ partition.Record) bool {
			keys = append(keys, bytes.Clone(key))
			return true
		}))

		for _, key := range keys {
			rec, _, closer, err := store.Get(r.Slot, key, math.MaxInt)
			harness.Must(c.t, err)
			digests[r.Partition] += xxhash.Sum64(fmt.Appendf(nil, "%q %d %d %t %s", key, rec.Timestamp, rec.Expires, rec.Tombstone, rec.Value))
			closer.Close()
		}
	}
	return digests
}
