package simulation

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestWatchResetsAfterCheckpointOfOtherKeys(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		time.Sleep(20 * time.Second) // after so long, a new watch gets a new checkpoint
		feeds := []partition.Changefeed{
			{}, {Prefix: []byte("a/")}, {Prefix: []byte("b/")}, {Prefix: []byte("a/b/")},
			{Partitions: []partition.ID{0}}, {Partitions: []partition.ID{1}}, {Prefix: []byte("a/"), Partitions: []partition.ID{0}},
		}
		for i, first := range feeds {
			checkpoint := c.watch("a", first).expect(t, "reset")
			if i == 0 && checkpoint.Cluster != c.node("a").Ring().Cluster { // release 0.32.0 has only such checkpoints
				t.Errorf("a watch of all keys: got the checkpoint %v, want one with the cluster's ID", checkpoint)
			}

			for j, second := range feeds {
				second.Since = checkpoint
				if resumed := c.watch("b", second); i == j || i == 0 {
					resumed.expect(t)
				} else {
					resumed.expect(t, "reset")
				}
			}
		}
	})
}
