//go:build e2e

package compat_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// upgradeStep restarts one node with another binary.
type upgradeStep struct {
	node    int
	program string // "": the one under test
}

// featureLevel returns the feature level that a node's cluster uses.
func featureLevel(t *testing.T, n *harness.Node) int {
	t.Helper()
	var status struct{ Level int }
	must(t, n.JSON("/dht/status", &status))
	return status.Level
}

// awaitLevel waits until all nodes know that their cluster uses that feature level.
func awaitLevel(t *testing.T, want int, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		harness.Await(t, time.Minute, n.Name+" knows of the new level", func() error {
			if got := featureLevel(t, n); got != want {
				return fmt.Errorf("level %d, want %d", got, want)
			}
			return nil
		})
	}
}

// restartAs restarts a node with another binary, and waits until it has caught up.
func restartAs(t *testing.T, n *harness.Node, program string) {
	t.Helper()
	must(t, n.Stop())
	n.SetProgram(program)
	n.Restart()
	harness.Await(t, time.Minute, n.Name+" has caught up", n.CheckReady)
}

// A cluster is upgraded under load, and no request may fail. Until the last node is upgraded, all data must stay readable by
// the old release, so the test rolls both upgraded nodes back midway.
func TestRollingUpgradeFromPreviousLevel(t *testing.T) {
	old := buildRelease(t, oldestLevel)
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, harness.Spec{Durable: true, Program: old})

	upgradeUnderLoad(t, nodes, []upgradeStep{{0, ""}, {1, ""}, {1, old}, {0, old}, {0, ""}, {1, ""}, {2, ""}})
	checkNoDowngrade(t, nodes, old)
}

// upgradeUnderLoad executes steps that take a cluster to newestLevel.
func upgradeUnderLoad(t *testing.T, nodes []*harness.Node, steps []upgradeStep) {
	from := featureLevel(t, nodes[0])
	w := clients.StartMixedWorkload(t, nodes)
	checkTransfers := startTransfers(t, w, nodes)
	checkSales := startSales(t, w, nodes)

	for i, step := range steps {
		if got := featureLevel(t, nodes[i%3]); got != from {
			t.Fatalf("before step %d the cluster uses level %d, and a node has only %d", i, got, from)
		}
		nodes[step.node].SetProgram(step.program)
		w.Restart(nodes[step.node])
	}
	awaitLevel(t, newestLevel, nodes...)
	harness.Await(t, time.Minute, "a hot key decides", func() error { return harness.CheckHotKeysDecided(nodes...) })
	w.Verify()
	checkTransfers()
	checkSales()

	// The harness fails the test if a comparison finds a divergence.
	harness.Await(t, time.Minute, "the upgraded nodes compare their partition maps", func() error {
		count, err := nodes[0].Metric("dht_map_comparisons_total")
		if err == nil && count == 0 {
			return fmt.Errorf("%s has made no comparison", nodes[0].Name)
		}
		return err
	})
}

// checkNoDowngrade checks that a cluster whose level has risen refuses the old release, and that the attempt does no harm.
func checkNoDowngrade(t *testing.T, nodes []*harness.Node, old string) {
	const refusal = "newer release"
	joiner := harness.StartSpec(t, harness.Spec{Name: "peer4", Program: old})
	if err := joiner.Join(nodes[0].Contact()); err == nil || !strings.Contains(err.Error(), refusal) {
		t.Errorf("a node of the old release joins: got %v, want %q", err, refusal)
	}
	n := nodes[2]
	must(t, n.Stop())
	n.SetProgram(old)
	n.Launch(n.Port)
	must(t, n.WaitExit(time.Minute))
	n.AwaitLog(refusal)
	n.SetProgram("")
	n.Restart()
	harness.CheckPeers(t, nodes...)
}

// TestRejoinWorksWithPeersOfLastRelease upgrades an in-memory cluster, so each node restarts empty.
func TestRejoinWorksWithPeersOfLastRelease(t *testing.T) {
	old := harness.BuildCommit(t, lastRelease(t))
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, harness.Spec{Program: old, Args: []string{"--partitions", "64"}})
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, nodes...)
	for _, n := range nodes {
		harness.AwaitAllVoters(t, nodes)
		n.Kill()
		n.SetProgram("")
		n.SetArgs()
		n.Restart()
		key := pairs.Keys()[0]
		if value, _, err := n.Get(key); err != nil || value != pairs[key] {
			t.Errorf("the first read through %s: got %q, %v, want %q", n.Name, value, err, pairs[key])
		}
		harness.CheckCluster(t, pairs, nodes...)
	}
}

// A restarted node first replays the maps of level 9. It must not take them for the cluster's, and raise the level.
func TestRollingUpgradeCanRollBackThoughRaftLogBeginsAtOldLevel(t *testing.T) {
	const lastOfLevel9 = "55cedf5e"
	old := buildRelease(t, oldestLevel)
	t.Parallel()
	dir := unpackRelease(t, lastOfLevel9)
	nodes := startStoredCluster(t, harness.Spec{Dir: dir, Durable: true, Program: old}, "peer1", "peer2", "peer3")
	awaitLevel(t, oldestLevel, nodes...)

	for _, step := range []upgradeStep{{0, ""}, {1, ""}, {0, old}, {1, old}} {
		restartAs(t, nodes[step.node], step.program)
		awaitLevel(t, oldestLevel, nodes...)
	}

	checkStoredKeys(t, filepath.Join(dir, "cluster.txt"), nodes...)
}
