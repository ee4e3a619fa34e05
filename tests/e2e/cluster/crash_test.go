//go:build e2e

package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestCrashOfAllNodesLosesNoAcknowledgedWrite kills all nodes while clients write; one round uses SIGTERM instead. The
// nodes must restart without joining again, and must keep their roles after a kill.
func TestCrashOfAllNodesLosesNoAcknowledgedWrite(t *testing.T) {
	for _, count := range []int{1, soak.Size(3, 4)} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			rng := harness.Rand(soak.Seed(t), 0)
			nodes := harness.DurableCluster(t, count)
			pairs := harness.NumberedPairs("key", 300)
			harness.Load(t, pairs, nodes...)
			before := harness.AwaitSettled(t, nodes)

			for round := range soak.Size(2, 4) {
				w := clients.StartWriters(nodes, round)
				w.AwaitAcknowledged(t, 200)
				if round == 1 {
					w.Stop() // a stopping node would wait for its requests, and those for the other nodes
					must(t, harness.Concurrently(nodes, (*harness.Node).Stop))
				} else {
					for _, i := range rng.Perm(count) {
						nodes[i].Kill()
					}
				}
				w.Stop()

				restartAll(t, nodes, rng)
				after := harness.AwaitSettled(t, nodes)
				if round == 1 {
					expectSameCluster(t, before, after)
				} else {
					expectSameRoles(t, before, after)
				}
				before = after

				pairs = pairs.Union(w.Verify(t, nodes))
				harness.CheckCluster(t, pairs, nodes...)
			}
		})
	}
}

// expectSameRoles fails the test unless both maps are of one cluster and have the same replicas in the same roles.
func expectSameRoles(t *testing.T, before, after *harness.Ring) {
	t.Helper()
	expectSameCluster(t, before, after)
	for p := range before.Table {
		if got, want := after.Table[p], before.Table[p]; !reflect.DeepEqual(got, want) {
			t.Fatalf("partition %d: got %+v, want the roles as before, %+v", p, got, want)
		}
	}
}

// expectSameCluster fails the test unless both maps are of one cluster and each in-sync set has kept its size. After
// SIGTERM to all nodes the roles may differ: the last node to stop can be alone for over a second. It then marks the
// others down, and partitions below their minimum are planned without them.
func expectSameCluster(t *testing.T, before, after *harness.Ring) {
	t.Helper()
	if before.Cluster != after.Cluster || after.Version < before.Version {
		t.Errorf("ring: got version %d of cluster %s, want at least %d of %s",
			after.Version, after.Cluster, before.Version, before.Cluster)
	}
	for p := range before.Table {
		if got, want := len(after.Table[p].InSync), len(before.Table[p].InSync); got != want {
			t.Fatalf("partition %d has %d in-sync replicas, want %d as before", p, got, want)
		}
	}
}

// restartAll starts all nodes in random order and waits until all are ready.
func restartAll(t *testing.T, nodes []*harness.Node, rng *rand.Rand) {
	t.Helper()
	for _, i := range rng.Perm(len(nodes)) {
		nodes[i].Launch(nodes[i].Port)
	}
	for _, n := range nodes {
		n.AwaitReady()
	}
}
