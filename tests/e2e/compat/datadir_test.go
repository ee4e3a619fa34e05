//go:build e2e

package compat_test

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// storedReleases are the releases that have data directories in tests/testdata, written with their own binaries by
// tests/testdata/store.sh. Every later release must be able to open them. 92703a8c is not a release, but
// the first commit that stored data at level 13.
var storedReleases = []string{
	"e3f02f1", "5222bae", "43ef908", "329308d", "8aea768", "9655c15", "1b4f7b5d", "9732c61d", "fc1c857d", "e494e57c", "011edbca",
	"38d71203", "3ba6807a", "db37bdfb", "dad45d25", "d8b761a6", "d9479419", "a03e5b16", "72743383", "45bd7437", "55cedf5e",
	"c8761a1d", "a0730b25", "0c4f6cda", "0aa86f23", "11b793a9", "15a3881d", "a807dbfd", "caf8624a", "68d98ce2", "502b3f4c",
	"92703a8c", "e9a64aa4", "b82a9ff0", "ae1ee750", "ecc01c2a", "ab9f824b", "22cf7345",
}

// firstWithZones is the first of them whose stored cluster has zones.
const firstWithZones = "329308d"

// firstWithBackup is the first of them that has also stored a backup.
const firstWithBackup = "1b4f7b5d"

// forEachStoredRelease runs test on a copy of the data of each release from first on. Each release gets a parallel subtest,
// because the tests mostly wait for nodes to start, and because a subtest stops its nodes as soon as it ends.
func forEachStoredRelease(t *testing.T, first string, test func(t *testing.T, release, dir string)) {
	t.Parallel()
	for _, release := range storedReleases[slices.Index(storedReleases, first):] {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			test(t, release, unpackRelease(t, release))
		})
	}
}

// unpackRelease returns a directory with the data that a release has stored.
func unpackRelease(t *testing.T, release string) string {
	t.Helper()
	return harness.Unpack(t, harness.Path(t, "tests/testdata/"+release+".tar.gz"))
}

// checkStoredKeys checks every key in a list that tests/testdata/store.sh has written: its value and its ETag, or
// that it is still deleted. The key index must have those with a value.
func checkStoredKeys(t *testing.T, list string, nodes ...*harness.Node) {
	t.Helper()
	text, err := os.ReadFile(list)
	must(t, err)

	var stored []string
	for i, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		path, want, _ := strings.Cut(line, " ")
		if want != "" {
			key, err := url.PathUnescape(path)
			must(t, err)
			stored = append(stored, key)
		}

		n := nodes[i%len(nodes)]
		resp, err := n.Do("GET", "/db/"+path, nil)
		if err != nil {
			t.Errorf("%s: key %.40s: %v", n.Name, path, err)
			continue
		}

		got := ""
		if tag := resp.VersionTag(); tag != "" {
			got = fmt.Sprintf("%s %x", strings.Trim(tag, `"`), sha256.Sum256([]byte(resp.Body)))
		}
		if got != want {
			t.Errorf("%s: key %.40s: got ETag and SHA-256 %q, want %q", n.Name, path, got, want)
		}
	}

	checkIndexedKeys(t, stored, nodes...)
}

// checkIndexedKeys waits for the nodes' key indexes, and checks that a short listing finds each of these keys.
func checkIndexedKeys(t *testing.T, keys []string, nodes ...*harness.Node) {
	t.Helper()
	harness.AwaitIndex(t, time.Minute, "ready", nodes...)
	for _, key := range keys {
		prefix := key[:min(len(key), 100)]
		resp, err := nodes[0].Do("GET", "/db?limit=1&prefix="+url.QueryEscape(prefix), nil)
		must(t, err)
		listed, err := url.PathUnescape(strings.TrimSuffix(resp.Body, "\r\n"))
		if err != nil || listed[:min(len(listed), 100)] != prefix {
			t.Errorf("the first key with the prefix %q is %.100q: %v", prefix, resp.Body, err)
		}
	}
}

func TestDataDirOfEachReleaseOpensStandalone(t *testing.T) {
	forEachStoredRelease(t, storedReleases[0], func(t *testing.T, _, dir string) {
		n := harness.StartSpec(t, harness.Spec{Name: "alone", Dir: dir, Durable: true})
		checkStoredKeys(t, filepath.Join(dir, "alone.txt"), n)
		n.Kill()
		n.Restart()
		checkStoredKeys(t, filepath.Join(dir, "alone.txt"), n)
	})
}

func TestBackupOfEachReleaseRestores(t *testing.T) {
	forEachStoredRelease(t, firstWithBackup, func(t *testing.T, release, dir string) {
		n := harness.Start(t, "restored")
		harness.RunCLI(t, n, harness.ExitOK, "restore", filepath.Join(dir, "alone.zst"))
		must(t, n.Put("not in the backup", ""))
		exact := harness.RunCLI(t, n, harness.ExitOK, "restore", filepath.Join(dir, "alone.zst"), "--exact", "--yes")
		if !strings.HasPrefix(exact.Stdout, "0 keys written, 1 deleted, ") {
			t.Errorf("an exact restore of the backup of %s: got %+v", release, exact)
		}
		checkStoredKeys(t, filepath.Join(dir, "alone.txt"), n)
	})
}

// In release 0.1.0 these flags mattered only on the node that bootstrapped a cluster, so other members may have any values.
// The refusal comes after the conversion, and must lose nothing.
func TestLegacyDataDirRefusesMismatchedFlagsAndOpensWithoutThem(t *testing.T) {
	t.Parallel()
	dir := unpackRelease(t, "e3f02f1")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "alone", "--data-dir", filepath.Join(dir, "alone"), "--partitions", "16"),
		"give --partitions 8, or leave it out")
	checkStoredKeys(t, filepath.Join(dir, "alone.txt"), harness.StartSpec(t, harness.Spec{Name: "alone", Dir: dir, Durable: true}))
}

// Release 0.1.0 accepted keys of up to 64 KiB.
func TestLegacyOversizedKeysCanBeReadAndDeleted(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "alone", Dir: unpackRelease(t, "e3f02f1"), Durable: true})
	long := strings.Repeat("l", 10000)
	for _, listing := range []string{"/db", "/db?prefix=ll"} {
		resp, err := n.Do("GET", listing, nil)
		must(t, err)
		if !strings.Contains(resp.Body, long) {
			t.Errorf("GET %s: the key of 10,000 bytes is missing", listing)
		}
	}
	resp, err := n.Do("PUT", "/db/"+long, []byte("again"))
	harness.ExpectRejection(t, "a write of a key of 10,000 bytes", resp, err, 414)
	must(t, n.Delete(long))
	if _, found, err := n.Get(long); err != nil || found {
		t.Errorf("the key after its deletion: found %v, error %v", found, err)
	}
}

// startStoredCluster starts nodes of the stored cluster in spec.Dir on new ports, and waits until they are ready.
func startStoredCluster(t *testing.T, spec harness.Spec, names ...string) (nodes []*harness.Node) {
	t.Helper()
	var contacts []string
	for _, spec.Name = range names {
		n := harness.NewNode(t, spec)
		n.Port = harness.FreePort(t)
		nodes = append(nodes, n)
		contacts = append(contacts, fmt.Sprintf("localhost:%d", n.Port))
	}
	for _, n := range nodes {
		n.Launch(n.Port, "--join", strings.Join(contacts, ","))
	}
	for _, n := range nodes {
		harness.AwaitReadyz(t, n)
	}
	return nodes
}

// zonesOf returns the zone of each peer in a node's map, by name.
func zonesOf(t *testing.T, n *harness.Node) map[string]string {
	t.Helper()
	var ring struct{ Peers []struct{ Name, Zone string } }
	must(t, n.JSON("/dht/ring", &ring))
	zones := make(map[string]string)
	for _, p := range ring.Peers {
		zones[p.Name] = p.Zone
	}
	return zones
}

// One of the three nodes was down while keys were deleted and overwritten. It is started first, and all nodes have
// new ports. None gets --zone, so each keeps its stored zone. Then some replicas move to a new node, and must equal
// the others.
func TestDataDirsOfEachReleaseOpenAsCluster(t *testing.T) {
	program := harness.Build(t, "failpoints")
	forEachStoredRelease(t, storedReleases[0], func(t *testing.T, release, dir string) {
		spec := harness.Spec{Dir: dir, Durable: true, Program: program, Env: []string{"DHT_TEST_COMPARE=200ms"}}
		nodes := startStoredCluster(t, spec, "peer3", "peer2", "peer1")
		awaitLevel(t, newestLevel, nodes...)
		harness.CheckPeers(t, nodes...)
		checkStoredKeys(t, filepath.Join(dir, "cluster.txt"), nodes...)

		zones, want := zonesOf(t, nodes[0]), map[string]string{"peer1": "", "peer2": "", "peer3": ""}
		if slices.Index(storedReleases, release) >= slices.Index(storedReleases, firstWithZones) {
			want = map[string]string{"peer1": "zone1", "peer2": "zone2", "peer3": "zone3"}
		}
		if !maps.Equal(zones, want) {
			t.Errorf("%s: zones: got %v, want %v", release, zones, want)
		}

		fourth := spec
		fourth.Name = "peer4"
		if zone := want["peer1"]; zone != "" {
			fourth.Args = []string{"--zone", zone}
		}
		joiner := harness.StartSpec(t, fourth)
		must(t, joiner.Join(nodes[0].Contact()))
		nodes = append(nodes, joiner)
		harness.AwaitSettled(t, nodes)
		must(t, harness.CheckReplicasAgree(time.Minute, nodes...))
	})
}
