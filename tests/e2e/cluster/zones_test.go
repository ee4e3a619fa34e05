//go:build e2e

package cluster_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// Zones are assigned to a live cluster node by node. Replicas move only once, when the last node has reported its zone.
func TestZonesAreAddedByRollingRestart(t *testing.T) {
	t.Parallel()
	settings := []string{"--replicas", "2", "--partitions", "16"}
	nodes := harness.DurableCluster(t, 4, settings...)
	w := clients.StartMixedWorkload(t, nodes)
	targets := func(r *harness.Ring) (all [][]string) {
		for _, row := range r.Table {
			all = append(all, row.Target)
		}
		return all
	}

	before := targets(harness.AwaitSettled(t, nodes))
	for i, n := range nodes {
		if now := targets(harness.AwaitSettled(t, nodes)); !reflect.DeepEqual(now, before) {
			t.Fatalf("%d of 4 nodes have a zone, and replicas have moved already", i)
		}
		w.Restart(n, append(settings, "--zone", fmt.Sprint("zone", i/2))...)
	}

	planned, err := nodes[3].Ring()
	must(t, err)
	settled := harness.AwaitSettled(t, nodes)
	if !reflect.DeepEqual(targets(settled), targets(planned)) {
		t.Error("replicas have moved twice")
	}

	zones := make(map[string]int)
	for _, p := range settled.Peers {
		zones[p.ID] = slices.IndexFunc(nodes, func(n *harness.Node) bool { return n.Name == p.Name }) / 2
	}
	for i, row := range settled.Table {
		if zones[row.InSync[0]] == zones[row.InSync[1]] {
			t.Errorf("both replicas of partition %d are in zone%d", i, zones[row.InSync[0]])
		}
	}

	if err := harness.Start(t, "peer5", settings...).Join(nodes[0].Contact()); err == nil || !strings.Contains(err.Error(), "--zone") {
		t.Errorf("a node without a zone joins: got %v, want the flag in it", err)
	}
	w.Verify()
}
