//go:build e2e

package limits_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// These tests upgrade from a release without the key index.

const defaultUpgradeMB = 4

var upgradeMB = flag.Int("upgrade.mb", defaultUpgradeMB, "the data on each node in TestUpgradeBuildsIndexWithinMemoryLimit, in MB")

// What a node logs about its key index.
const (
	indexBuilding  = "building the key index"
	indexPostponed = "no room for the key index: building it is postponed"
	indexDropped   = "no room for the key index: it is dropped"
)

// buildWithoutIndex returns the old binary. Call it before t.Parallel, so that the compiler starves no nodes.
func buildWithoutIndex(t *testing.T) string {
	t.Helper()
	const level = 5
	return harness.BuildCommit(t, harness.Releases(t)[level-1])
}

// restartAs restarts a node with another binary; "" is the one under test.
func restartAs(t *testing.T, listers *clients.Listers, n *harness.Node, program string) {
	t.Helper()
	listers.Without(n, func() {
		must(t, n.Stop())
		n.SetProgram(program)
		n.Restart()
	})
}

// One node is rolled back midway, so the old release writes to its upgraded directory without maintaining the key
// index. Another node is restarted while it builds the index.
func TestUpgradeBuildsIndexWithinMemoryLimit(t *testing.T) {
	const limitMiB, valueBytes = 256, 1000
	spec := harness.Spec{Durable: true, Program: buildWithoutIndex(t), Env: []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", limitMiB)}}
	t.Parallel()
	if *upgradeMB == defaultUpgradeMB {
		spec.Args = []string{"--partitions", "16", "--background-rate", "2M"} // so that the build takes a while
	}
	nodes := harness.ClusterOf(t, 3, spec)
	folders := clients.Folders{Count: *upgradeMB * 1e6 / valueBytes / clients.KeysPerFolder, NameBytes: 8, ValueBytes: valueBytes}
	folders.Load(t, nodes...)
	harness.AwaitSettled(t, nodes)
	checkMemory := func(n *harness.Node) {
		peak := peakMiB(n.PID())
		t.Logf("%s took %d MiB", n.Name, peak)
		if peak == 0 || peak > limitMiB {
			t.Errorf("%s took %d MiB (0: it has exited), its limit is %d", n.Name, peak, limitMiB)
		}
	}

	listers := clients.StartListers(t, folders, nodes)
	restartAs(t, listers, nodes[0], "")
	restartAs(t, listers, nodes[1], "")
	checkMemory(nodes[1])
	restartAs(t, listers, nodes[1], spec.Program)
	restartAs(t, listers, nodes[1], "")
	for _, n := range nodes {
		if strings.Contains(n.Log(), indexBuilding) {
			t.Errorf("%s builds its index, although it can still be rolled back", n.Name)
		}
	}
	restartAs(t, listers, nodes[2], "")
	start := time.Now()
	nodes[0].AwaitLog(indexBuilding)
	checkMemory(nodes[0])
	restartAs(t, listers, nodes[0], "")
	harness.AwaitIndex(t, time.Minute+time.Duration(*upgradeMB)*time.Second, "ready", nodes...)
	t.Logf("the indexes of %d keys were built in %v", folders.Count*clients.KeysPerFolder, time.Since(start).Round(time.Second))
	listers.Verify()
	for _, n := range nodes {
		checkMemory(n)
	}
}

// longKeys take 4 MiB each in records, in logs and in the index. With longKeyPartitions, no log is long enough to be
// trimmed, so the size does not depend on timing.
var longKeys = clients.Folders{Count: 400, NameBytes: 960}

const longKeyPartitions = 32

var partitionsFlag = fmt.Sprint("--partitions=", longKeyPartitions)

// fillMemory writes longKeys, and then values until the data take about that many MiB without an index.
func fillMemory(t *testing.T, mib int, n *harness.Node) {
	t.Helper()
	const longKeysMiB, valuesPerMiB = 8, 16
	longKeys.Load(t, n)
	value := strings.Repeat("v", 63<<10)
	for i := range (mib - longKeysMiB) * valuesPerMiB {
		must(t, n.Put(fmt.Sprint("large/", i), value))
	}
}

// smallMemory gives a node 28 MiB for values, of which new replicas may take 24.5. An index must fit within 22.75.
func smallMemory(program string) harness.Spec {
	return harness.Spec{
		Name: "peer1", Program: program, Env: []string{"GOMEMLIMIT=64MiB"}, Args: []string{partitionsFlag, "--max-value", "1MiB"},
	}
}

// upgradeWithoutRoom upgrades nodes that have room for their data, but not for its index. They must keep all replicas.
func upgradeWithoutRoom(t *testing.T, nodes []*harness.Node) *clients.Listers {
	t.Helper()
	listers := clients.StartListers(t, longKeys, nodes)
	for _, n := range nodes {
		harness.AwaitAllVoters(t, nodes)
		restartAs(t, listers, n, "")
	}
	harness.AwaitIndex(t, time.Minute, "no_room", nodes...)
	harness.Await(t, time.Minute, "all nodes have all replicas", func() error {
		replicas := harness.AwaitSettled(t, nodes).Replicas()
		for _, n := range nodes {
			if replicas[n.Name] != longKeyPartitions {
				return fmt.Errorf("they have %v", replicas)
			}
		}
		return nil
	})
	return listers
}

func TestUpgradeSucceedsWhenMemoryIsNearlyFull(t *testing.T) {
	old := buildWithoutIndex(t)
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, smallMemory(old))
	fillMemory(t, 21, nodes[0])
	upgradeWithoutRoom(t, nodes).Verify()
}

func TestUpgradePostponesIndexWhenDisksAreNearlyFull(t *testing.T) {
	const free = 56 << 20 // within the repair reserve, but no compaction makes a node full
	old := buildWithoutIndex(t)
	t.Parallel()
	var disks []*smallDisk
	var nodes []*harness.Node
	for i := range 3 {
		disks = append(disks, mountSmallDisk(t))
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{
			Name: fmt.Sprint("peer", i+1), Durable: true, Dir: disks[i].dir, Program: old,
			Args: []string{partitionsFlag, "--repair-reserve", "48MiB"},
		}))
	}
	harness.JoinAll(t, nodes)
	longKeys.Load(t, nodes...)
	for _, d := range disks {
		d.fill(free)
	}
	listers := upgradeWithoutRoom(t, nodes)
	nodes[0].AwaitLog(indexPostponed)

	must(t, os.Remove(disks[0].filler()))
	restartAs(t, listers, nodes[0], "") // or it would look again only after ten seconds
	harness.AwaitIndex(t, time.Minute, "ready", nodes[0])
	disks[0].fill(free)
	nodes[0].AwaitLog(indexDropped)
	listers.Verify()
}

// Data that fitted in a release without the key index must still fit, with no rejected writes.
func TestIndexIsDroppedWhenDataNeedsItsMemory(t *testing.T) {
	old := buildWithoutIndex(t)
	t.Parallel()
	const mib = 27
	fillMemory(t, mib, harness.StartSpec(t, smallMemory(old)))
	n := harness.StartSpec(t, smallMemory(""))
	harness.AwaitIndex(t, time.Minute, "ready", n)
	fillMemory(t, mib, n)
	n.AwaitLog(indexDropped)
	clients.StartListers(t, longKeys, []*harness.Node{n}).Verify()
}
