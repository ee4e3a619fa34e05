//go:build e2e

package compat_test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// These tests upgrade clusters that are too old for a rolling upgrade. scenario_old_cluster_test.go in the simulation has
// more cases.

// bothWaysOut is how a node ends its refusal of an old cluster.
const bothWaysOut = "then either upgrade the nodes to 0.31.0 first, one at a time"

func stopAll(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		must(t, n.Stop())
	}
}

// startUpgraded starts stopped nodes with the binary under test, and waits until they are ready.
func startUpgraded(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		n.SetProgram("")
		n.Launch(n.Port)
	}
	for _, n := range nodes {
		harness.AwaitReadyz(t, n)
	}
}

// checksums returns the checksum of each file below dir.
func checksums(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := make(map[string][sha256.Size]byte)
	must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(content)
		return err
	}))
	return sums
}

func TestUpgradeFromEachReleaseOfOlderLevelsStopsAllNodes(t *testing.T) {
	for _, level := range sampledLevels(t) {
		if level >= oldestLevel {
			continue
		}
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			old := buildRelease(t, level)
			t.Parallel()
			nodes := harness.ClusterOf(t, 3, harness.Spec{Durable: true, Program: old, Args: []string{"--partitions", "16"}})
			pairs := harness.NumberedPairs("old", 100)
			harness.Load(t, pairs, nodes...)
			harness.AwaitSettled(t, nodes)
			checkJoinIsRefused(t, nodes[0])
			checkRollingUpgradeIsRefused(t, nodes, old)

			late := nodes[2]
			stopAll(t, late, nodes[1], nodes[0])
			startUpgraded(t, nodes[:2]...)
			awaitLevel(t, newestLevel, nodes[:2]...)
			later := harness.NumberedPairs("later", 100)
			harness.Load(t, later, nodes[:2]...)

			late.Launch(late.Port)
			late.AwaitLog("too old to share a cluster")
			late.Kill()
			startUpgraded(t, late)
			harness.CheckCluster(t, pairs.Union(later), nodes...)
		})
	}
}

func checkJoinIsRefused(t *testing.T, contact *harness.Node) {
	t.Helper()
	joiner := harness.Start(t, "joiner")
	if err := joiner.Join(contact.Contact()); err == nil || !strings.Contains(err.Error(), bothWaysOut) {
		t.Errorf("a node of this release joins: got %v, want %q", err, bothWaysOut)
	}
	must(t, joiner.Stop())
}

// checkRollingUpgradeIsRefused restarts the first node with the binary under test, and then with its old one again.
func checkRollingUpgradeIsRefused(t *testing.T, nodes []*harness.Node, old string) {
	t.Helper()
	n := nodes[0]
	must(t, n.Stop())
	before := checksums(t, n.DataDir)

	n.SetProgram("")
	n.Launch(n.Port)
	must(t, n.WaitExit(time.Minute))

	n.AwaitLog(bothWaysOut)
	if !maps.Equal(checksums(t, n.DataDir), before) {
		t.Error("the refused start has changed a file")
	}
	n.SetProgram(old)
	n.Restart()
	harness.AwaitSettled(t, nodes)
}

// The stored cluster is older than zones, so its map can take them only after the raise.
func TestOldClusterGetsZonesThoughOneNodeNeverReturns(t *testing.T) {
	const lastWithoutZones = "43ef908"
	t.Parallel()
	dir := unpackRelease(t, lastWithoutZones)

	nodes := startStoredCluster(t, harness.Spec{Dir: dir, Durable: true, Args: []string{"--zone", "a"}}, "peer1", "peer2")

	awaitLevel(t, newestLevel, nodes...)
	checkStoredKeys(t, filepath.Join(dir, "cluster.txt"), nodes...)
	if got, want := zonesOf(t, nodes[0]), map[string]string{"peer1": "a", "peer2": "a", "peer3": ""}; !maps.Equal(got, want) {
		t.Errorf("zones: got %v, want %v", got, want)
	}
}

// If the empty node became ready, a rolling upgrade would continue and lose all keys.
func TestEmptyNodeIsNotReadyBesideOldClusterInMemory(t *testing.T) {
	old := buildRelease(t, 1)
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, harness.Spec{Program: old, Args: []string{"--partitions", "16"}})
	n := nodes[2]

	must(t, n.Stop())
	n.SetProgram("")
	n.Launch(n.Port)

	harness.Await(t, time.Minute, "the node explains why it is not ready", func() error {
		resp, err := n.Do("GET", "/readyz", nil)
		if err == nil {
			return harness.Permanent(fmt.Errorf("%s is ready", n.Name))
		}
		if !strings.Contains(resp.Body, bothWaysOut) {
			return err
		}
		return nil
	})
}
