package simulation

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// loseKey deletes a key from the store of one node, without a log entry.
func (c *cluster) loseKey(name, key string) {
	for _, r := range c.storedReplicas(name) {
		batch := c.node(name).Store().NewBatch()
		batch.Put(r.Slot, partition.KeyState{Key: []byte(key)})
		harness.Must(c.t, batch.Commit())
	}
}

func TestStatusReportsNodeWhoseReplicaDiffers(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		expectMetric := func(want string) {
			for _, name := range names {
				if got := c.send(name, "GET", "/metrics", "").Body; !strings.Contains(got, "\n"+want) {
					c.t.Errorf("the metrics of %s lack %q:\n%s", name, want, got)
				}
			}
		}
		c.partitions, c.compareEvery = 3, time.Second
		c.startAll(names...)
		expectMetric("dht_compare_oldest_timestamp_seconds 0\n")

		c.joinFirst(names)
		c.awaitOneMap(names)
		keys := c.keyOfEach()
		for _, key := range keys {
			c.send("a", "PUT", "/db/"+key, "v")
			c.loseKey("b", key)
		}
		c.awaitComparison(names)

		s := c.status("c")
		if want := []status.Difference{{Node: "b", From: []string{"a", "c"}, Keys: 3}}; !reflect.DeepEqual(s.Differences, want) {
			c.t.Errorf("the differences are %+v, want %+v", s.Differences, want)
		}
		expectWords(c.t, fmt.Sprint(s.Notes), "b differs from a, c in at least 3 keys", "the log of a, b, c",
			"do not replace a node by dht join and dht leave")
		if err := c.node("b").Ready(); err != nil || s.Health != status.Healthy || s.Nodes[1].ComparedAt == nil {
			c.t.Errorf("the cluster is %s, and b says %v and %+v; want it healthy, ready and compared", s.Health, err, s.Nodes[1].NodeReport)
		}
		expectMetric("dht_differing_keys 1\n")
		expectMetric("dht_compare_oldest_timestamp_seconds 9")

		for _, key := range keys {
			c.send("a", "PUT", "/db/"+key, "v")
		}
		c.eventually(5*time.Second, "the replicas agree", func() error {
			if s := c.status("c"); len(s.Differences) > 0 || strings.Contains(fmt.Sprint(s.Notes), "differs") {
				return fmt.Errorf("the notes are %q", s.Notes)
			}
			return nil
		})
		expectMetric("dht_differing_keys 0\n")
	})
}
