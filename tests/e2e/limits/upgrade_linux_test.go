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

// These tests upgrade nodes that have no key index, and little room for one.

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

// restart restarts a node with the binary under test.
func restart(t *testing.T, listers *clients.Listers, n *harness.Node) {
	t.Helper()
	listers.Without(n, func() {
		must(t, n.Stop())
		n.SetProgram("")
		n.Restart()
	})
}

// upgradeAll stops all nodes, and starts them with the binary under test.
func upgradeAll(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		must(t, n.Stop())
	}
	for _, n := range nodes {
		n.SetProgram("")
		n.Launch(n.Port)
	}
	for _, n := range nodes {
		harness.AwaitReadyz(t, n)
	}
}

// One node is restarted while it builds the index.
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

	upgradeAll(t, nodes)
	start := time.Now()
	listers := clients.StartListers(t, folders, nodes)
	nodes[0].AwaitLog(indexBuilding)
	checkMemory(nodes[0])
	restart(t, listers, nodes[0])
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

// awaitReplicasWithoutIndex checks upgraded nodes that have room for their data, but not for its index. They must keep all
// replicas.
func awaitReplicasWithoutIndex(t *testing.T, nodes []*harness.Node) {
	t.Helper()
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
}

// A cluster in memory can only upgrade one node at a time, so this test starts with the last release.
func TestUpgradeSucceedsWhenMemoryIsNearlyFull(t *testing.T) {
	releases := harness.Releases(t)
	old := harness.BuildCommit(t, releases[len(releases)-1])
	t.Parallel()
	nodes := harness.ClusterOf(t, 3, smallMemory(old))
	fillMemory(t, 21, nodes[0])
	listers := clients.StartListers(t, longKeys, nodes)

	for _, n := range nodes {
		harness.AwaitAllVoters(t, nodes)
		restart(t, listers, n)
	}

	awaitReplicasWithoutIndex(t, nodes)
	listers.Verify()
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
	upgradeAll(t, nodes)
	listers := clients.StartListers(t, longKeys, nodes)
	awaitReplicasWithoutIndex(t, nodes)
	nodes[0].AwaitLog(indexPostponed)

	must(t, os.Remove(disks[0].filler()))
	restart(t, listers, nodes[0]) // or it would look again only after ten seconds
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
