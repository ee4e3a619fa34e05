//go:build e2e

package compat_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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

// awaitLevel waits until all nodes know that their cluster uses at least that feature level.
func awaitLevel(t *testing.T, want int, nodes []*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		harness.Await(t, time.Minute, n.Name+" knows of the new level", func() error {
			if got := featureLevel(t, n); got < want {
				return fmt.Errorf("level %d, want %d", got, want)
			}
			return nil
		})
	}
}

// A cluster of each sampled release is upgraded under load, and no request may fail. Until the last node is upgraded,
// all data must stay readable by the old release, so the test rolls one node back midway. For the latest release it
// rolls back both upgraded nodes.
func TestRollingUpgradeFromEachRelease(t *testing.T) {
	newest := featureLevel(t, harness.Start(t, "alone"))
	lastReleased := len(harness.Releases(t))
	for _, level := range sampledLevels(t) {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			old := buildRelease(t, level)
			t.Parallel()
			spec := harness.Spec{Durable: true, Program: old, Args: []string{"--partitions", "16"}}
			steps := []upgradeStep{{0, ""}, {1, ""}, {1, old}, {1, ""}, {2, ""}}
			if level == lastReleased {
				spec.Args = nil // the default partition count costs much more CPU, and one release with it is enough
				steps = slices.Insert(steps, 3, upgradeStep{0, old}, upgradeStep{0, ""})
			}
			nodes := harness.ClusterOf(t, 3, spec)
			upgradeUnderLoad(t, nodes, steps, level, newest)
			if level < newest {
				checkNoDowngrade(t, nodes, old)
			}
		})
	}
}

// upgradeUnderLoad executes steps that take a cluster from one feature level to another.
func upgradeUnderLoad(t *testing.T, nodes []*harness.Node, steps []upgradeStep, from, to int) {
	w := clients.StartMixedWorkload(t, nodes)
	checkTransactions := func() { checkFirstTransaction(t, nodes) }
	if from >= txnLevel {
		checkTransactions = startTransfers(t, w, nodes)
	}
	checkSales := func() {}
	hasSales := from == txnLevel || from >= hotKeyLevel-1 // the longest and the shortest way to that level, and upgrades from it
	if hasSales {
		checkSales = startSales(t, w, nodes)
	}

	isOld := []bool{true, true, true}
	for i, step := range steps {
		if got := featureLevel(t, nodes[i%3]); got != from {
			t.Fatalf("before step %d the cluster uses level %d, and a node has only %d", i, got, from)
		}
		if from < txnLevel {
			checkNoTransactions(t, nodes, isOld)
		}
		if from < rangeLevel {
			checkNoRanges(t, nodes, isOld, "reverse", "before=k", "before=k&count")
		}
		if from < startLevel {
			checkNoRanges(t, nodes, isOld, "start=k", "start=k&count")
		}
		if from < hotKeyLevel && harness.CheckHotKeysDecided(nodes...) == nil {
			t.Errorf("before step %d a hot key has decided a transaction, although a node has only level %d", i, from)
		}
		isOld[step.node] = step.program != ""
		nodes[step.node].SetProgram(step.program)
		w.Restart(nodes[step.node])
	}
	awaitLevel(t, to, nodes)
	if hasSales {
		harness.Await(t, time.Minute, "a hot key decides", func() error { return harness.CheckHotKeysDecided(nodes...) })
	}
	w.Verify()
	checkTransactions()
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

// rangeLevel is the feature level that has introduced before and reverse, and startLevel the one for start.
const rangeLevel, startLevel = 9, 13

// checkNoRanges checks that each node of a mixed cluster refuses a range, and does not list something else.
func checkNoRanges(t *testing.T, nodes []*harness.Node, isOld []bool, queries ...string) {
	t.Helper()
	for i, n := range nodes {
		for _, query := range queries {
			resp, err := n.Do("GET", "/db?"+query, nil, "Accept", "application/json")
			isRefused := resp.Status == http.StatusServiceUnavailable && strings.Contains(resp.Body, `"unsupported"`)
			if isOld[i] {
				isRefused = resp.Status == http.StatusBadRequest
			}
			if !isRefused {
				t.Errorf("%s at %s: got %d, %v; want a refusal", query, n.Name, resp.Status, err)
			}
		}
	}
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
	old := buildRelease(t, len(harness.Releases(t)))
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

// Until level 3, a byte order mark (BOM) in the file was part of the secret.
func TestSecretWithBOMSurvivesUpgrade(t *testing.T) {
	old := buildRelease(t, 3)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte("\uFEFFthe secret of this cluster\r\n"), 0o600))
	nodes := harness.ClusterOf(t, 3, harness.Spec{Program: old, Durable: true, Args: []string{"--secret-file", file, "--partitions", "4"}})
	for _, n := range nodes {
		must(t, n.Stop())
		n.SetProgram("")
		n.Restart()
		harness.AwaitSettled(t, nodes)
		harness.Load(t, harness.NumberedPairs(n.Name, 20), nodes...)
	}
}

// A standalone node runs at the newest feature level, so it has a key index. After joining an older cluster, it can be
// rolled back to a release that does not maintain the index.
func TestKeyIndexIsInvalidatedWhenNodeJoinsOlderCluster(t *testing.T) {
	const lastWithoutIndex = 6
	old := buildRelease(t, lastWithoutIndex)
	t.Parallel()
	args := []string{"--partitions", "4"}
	joiner := harness.StartDurable(t, "peer1", args...)
	nodes := []*harness.Node{harness.StartSpec(t, harness.Spec{Name: "peer2", Durable: true, Program: old, Args: args}), joiner}
	restartAs := func(n *harness.Node, program string) {
		must(t, n.Stop())
		n.SetProgram(program)
		n.Restart()
		harness.AwaitSettled(t, nodes)
	}
	brought, unindexed := harness.NumberedPairs("brought", 20), harness.NumberedPairs("unindexed", 20)
	harness.Load(t, brought, joiner)
	harness.AwaitIndex(t, time.Minute, "ready", joiner)
	harness.JoinAll(t, nodes)
	harness.AwaitIndex(t, time.Minute, "waiting", joiner)
	restartAs(joiner, old)
	harness.Load(t, unindexed, nodes...)
	for _, n := range nodes {
		restartAs(n, "")
	}
	want := brought.Union(unindexed).Keys()
	checkIndexedKeys(t, want, nodes...)
}
