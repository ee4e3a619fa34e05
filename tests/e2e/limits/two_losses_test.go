//go:build e2e

package limits_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	lossPartitions = 256
	// lossSpace is how much an in-memory node of these tests can store, which is half of its memory limit.
	lossSpace = 128 << 20
)

var everyLoss = flag.Bool("every-loss", false, "also run the slow tests of two losses")

func skipUnlessEveryLoss(t *testing.T) {
	t.Helper()
	if !*everyLoss {
		t.Skip("this case is slow with real nodes; to run it, pass -every-loss")
	}
}

// startInMemory starts a cluster of small in-memory nodes, one for each of the zones. A zone may be "".
func startInMemory(t *testing.T, zones []string, args ...string) (nodes []*harness.Node) {
	for i, zone := range zones {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{
			Name: fmt.Sprint("peer", i+1), Env: []string{"GOMEMLIMIT=256MiB", "DHT_ZONE=" + zone},
			Args: append(args, "--partitions", fmt.Sprint(lossPartitions), "--replace-after", "5s"),
		}))
	}
	harness.AwaitSettled(t, harness.JoinAll(t, nodes))
	return nodes
}

// fillEvenly adds values that do not compress to each partition in turn, until the nodes store so many bytes on
// average. It returns what it has written.
func fillEvenly(t *testing.T, nodes []*harness.Node, valueBytes int, bytes float64) harness.Pairs {
	pairs := make(harness.Pairs)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
	for next := 0; ; {
		stored := 0.0
		for _, n := range nodes {
			got, err := n.Metric("dht_stored_bytes")
			must(t, err)
			stored += got / float64(len(nodes))
		}
		if stored >= bytes {
			t.Logf("the nodes store %.0f MiB each", stored/(1<<20))
			return pairs
		}

		round := make(harness.Pairs)
		for taken := make(map[int]bool); len(taken) < lossPartitions; next++ {
			key := fmt.Sprint("key", next)
			if p := harness.PartitionOf(key, lossPartitions); !taken[p] {
				taken[p] = true
				random.Read(value)
				round[key] = string(value)
				pairs[key] = round[key]
			}
		}
		harness.Load(t, round, nodes...)
	}
}

// expectAllServed waits until every partition accepts writes, and checks that no key is lost.
func expectAllServed(t *testing.T, n *harness.Node, pairs harness.Pairs) {
	t.Helper()
	start := time.Now()
	awaitStatus(t, n, "all keys can be read and written")
	t.Logf("the status reports all keys as writable after %v", time.Since(start).Round(time.Millisecond))
	for _, key := range harness.KeyOfEachPartition(lossPartitions) {
		harness.Await(t, time.Minute, "a write succeeds", func() error { return n.Put(key, "v") })
	}
	harness.VerifyValues(t, pairs, n)
}

// awaitStatus returns the node's status as text, once it has the words.
func awaitStatus(t *testing.T, n *harness.Node, words string) (text string) {
	t.Helper()
	must(t, harness.PollEvery(250*time.Millisecond, 90*time.Second, func() error {
		var s struct {
			Summary string
			Reasons []string
		}
		err := n.JSON("/dht/status", &s)
		text = s.Summary + "\n" + strings.Join(s.Reasons, "\n")
		if err == nil && !strings.Contains(text, words) {
			err = fmt.Errorf("the status lacks %q:\n%s", words, text)
		}
		return err
	}))
	return text
}

func loseTwoOfFive(t *testing.T, nodes []*harness.Node, pairs harness.Pairs) {
	harness.AwaitAllVoters(t, nodes)
	nodes[3].Kill()
	nodes[4].Kill()
	awaitStatus(t, nodes[0], "dht forget")
	expectAllServed(t, nodes[0], pairs)
}

func TestWritesReturnAfterTwoOfFiveNodesDieInMemory(t *testing.T) {
	nodes := startInMemory(t, make([]string, 5))
	loseTwoOfFive(t, nodes, fillEvenly(t, nodes, 8000, 0.695*lossSpace))
}

// The repair after the first loss uses up the space that the second loss needs.
func TestStatusAdviceRestoresWritesAfterZoneAndNodeAreLost(t *testing.T) {
	nodes, pairs := loseZoneAndNode(t, 0.62)
	text := awaitStatus(t, nodes[0], "keep one replica less")
	t.Log(text)
	command := regexp.MustCompile(`keep one replica less: dht ([^;]+)`).FindStringSubmatch(text)[1]
	harness.RunCLI(t, nodes[0], harness.ExitOK, append(strings.Fields(command), "--yes")...)
	expectAllServed(t, nodes[0], pairs)
	harness.Await(t, time.Minute, "every partition has two replicas", func() error {
		ring, err := nodes[0].Ring()
		for p := 0; err == nil && p < lossPartitions; p++ {
			if len(ring.Table[p].InSync) != 2 {
				err = fmt.Errorf("partition %d is on %v", p, ring.Table[p].InSync)
			}
		}
		return err
	})
}

func TestStatusDoesNotOfferTwoReplicasThatDoNotFit(t *testing.T) {
	skipUnlessEveryLoss(t)
	nodes, _ := loseZoneAndNode(t, 0.68)
	awaitStatus(t, nodes[0], "no writes until another replica is in sync")
	awaitQuietMap(t, nodes[0])
	if text := awaitStatus(t, nodes[0], "no writes"); strings.Contains(text, "dht config replicas") {
		t.Errorf("the status offers fewer replicas:\n%s", text)
	}
}

// loseZoneAndNode fills six nodes to that share of their space, kills a zone, waits for the repair, and kills a node
// of zone b. The repair reserve is as thin as that of a large disk.
func loseZoneAndNode(t *testing.T, share float64) ([]*harness.Node, harness.Pairs) {
	nodes := startInMemory(t, []string{"a", "a", "b", "b", "c", "c"}, "--repair-reserve", "2MiB")
	pairs := fillEvenly(t, nodes, 8000, share*lossSpace)
	nodes[4].Kill()
	nodes[5].Kill()
	awaitStatus(t, nodes[0], "for space to build a replica")
	must(t, harness.PollEvery(time.Second, 3*time.Minute, func() error {
		var s struct {
			Nodes []struct{ Replicas struct{ Used, Capacity int } }
		}
		err := nodes[0].JSON("/dht/status", &s)
		for _, n := range s.Nodes {
			if n.Replicas.Capacity-n.Replicas.Used > 1<<20 {
				return fmt.Errorf("the repair has left space: %+v", s.Nodes)
			}
		}
		return err
	}))
	pickSecondLoss(t, nodes).Kill()
	return nodes, pairs
}

// pickSecondLoss returns the node of zone b that has fewer partitions in common with both nodes of zone a. The other
// node's partitions then keep three replicas, and so take the space that the repair needs. Chance decides how the two
// nodes share these partitions, and if too few keep three replicas, writes return without help.
func pickSecondLoss(t *testing.T, nodes []*harness.Node) *harness.Node {
	ring, err := nodes[0].Ring()
	must(t, err)
	names, partitionsOn := ring.Names(), make(map[string]int)
	for _, row := range ring.Table {
		var holders []string
		for _, id := range row.InSync {
			holders = append(holders, names[id])
		}
		slices.Sort(holders)
		partitionsOn[strings.Join(holders, " ")]++
	}

	t.Logf("partitions by their replicas: %v", partitionsOn)
	if partitionsOn["peer1 peer2 peer3"] < partitionsOn["peer1 peer2 peer4"] {
		return nodes[2]
	}
	return nodes[3]
}

// awaitQuietMap waits until the map has not changed for longer than a node waits before it raises its replica limit.
func awaitQuietMap(t *testing.T, n *harness.Node) {
	t.Helper()
	version, since := uint64(0), time.Now()
	must(t, harness.PollEvery(250*time.Millisecond, 3*time.Minute, func() error {
		ring, err := n.Ring()
		if err == nil && ring.Version != version {
			version, since = ring.Version, time.Now()
		}
		if err == nil && time.Since(since) < 12*time.Second {
			return errors.New("the map keeps changing")
		}
		return err
	}))
}
