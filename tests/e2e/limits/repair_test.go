//go:build e2e

package limits_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Transfers over loopback can fill a node's memory within a fraction of a second, so repair must stop in time.
func TestRepairLeavesMemoryForClients(t *testing.T) {
	t.Parallel()
	var nodes []*harness.Node
	for i := range 4 {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{
			Name: fmt.Sprint("peer", i+1), Env: []string{"GOMEMLIMIT=256MiB", "DHT_REPLACE_AFTER=5s"},
		}))
	}
	harness.JoinAll(t, nodes)
	value := strings.Repeat("x", 250_000)
	for i := range 480 { // 70 % of each node
		must(t, nodes[0].Put(fmt.Sprint("key", i), value))
	}

	await := func(metric string) {
		harness.Await(t, time.Minute, metric, func() error {
			for _, n := range nodes {
				if got, err := n.Metric(metric); err == nil && got > 0 {
					return nil
				}
			}
			return fmt.Errorf("no node has %s above 0", metric)
		})
	}
	await("dht_repair_shortfall_bytes")

	nodes[3].Kill()
	nodes = nodes[:3]
	await("dht_partitions_without_room")
	harness.Await(t, time.Minute, "what fits is repaired", func() error {
		if left, err := nodes[0].Metric("dht_copies_to_make"); err != nil || left > 0 {
			return fmt.Errorf("%v replicas to make, %v", left, err)
		}
		return nil
	})

	for i, n := range nodes {
		must(t, n.CheckReady())
		for j := range 10 {
			must(t, n.Put(fmt.Sprint("small", i, j), "v"))
		}
		if strings.Contains(n.Log(), "nearly full") {
			t.Errorf("%s has been full:\n%s", n.Name, n.Log())
		}
	}
}
