//go:build e2e

package limits_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// With two replicas a write needs only one, but a full follower must still not give up the second copy (P25).
func TestTwoReplicasOnFullNodesKeepSecondCopy(t *testing.T) {
	skipUnlessEveryLoss(t)
	nodes := startInMemory(t, make([]string, 4), "--background-rate", "4M")
	survivors := nodes[:3]
	pairs := harness.NumberedPairs("old", 100)
	harness.Load(t, pairs, nodes...)
	fillEvenly(t, nodes, 30_000, 0.62*lossSpace)

	nodes[3].Kill()
	awaitStatus(t, nodes[0], "for space to build a replica")
	fillUntilFull(t, survivors)
	awaitStatus(t, nodes[0], "keep one replica less: dht config replicas 2")
	harness.RunCLI(t, nodes[0], harness.ExitOK, "config", "replicas", "2", "--yes")

	victim := awaitWorstLoss(t, survivors)
	if !t.Failed() { // otherwise destroy the node before its only copies are replicated again
		expectAllServed(t, nodes[0], pairs)
	}
	for _, n := range survivors {
		if !n.Running() {
			t.Fatalf("%s has exited", n.Name)
		}
	}

	// A node deletes a replica only once the primary has confirmed it, so an earlier kill would hide a lost copy.
	for _, n := range harness.Without(survivors, victim) {
		awaitSpace(t, n)
	}
	victim.Kill()
	survivor := harness.Without(survivors, victim)[0]
	harness.RunCLI(t, survivor, harness.ExitOK, "forget", victim.Name, "--lose-data", "--yes")
	harness.VerifyValues(t, pairs, survivor)
}

// awaitWorstLoss returns a node as soon as it has the only copy of a partition, which fails the test. Otherwise it
// returns any node once all replicas are in sync, because a replica that is catching up does not count as a copy.
func awaitWorstLoss(t *testing.T, nodes []*harness.Node) (worst *harness.Node) {
	t.Helper()
	harness.Await(t, 2*time.Minute, "the replicas have settled", func() error {
		ring, err := nodes[0].Ring()
		if err != nil {
			return err
		}

		only := ring.OnlyCopies()
		worst = slices.MaxFunc(nodes, func(a, b *harness.Node) int { return only[a.Name] - only[b.Name] })
		if only[worst.Name] > 0 {
			t.Errorf("%s has the only copy of %d partitions", worst.Name, only[worst.Name])
			return nil
		}
		if ring.Settings.Replicas != 2 {
			return errors.New("the map has not changed yet")
		}
		return ring.Unsettled()
	})
	return worst
}

func awaitSpace(t *testing.T, n *harness.Node) {
	t.Helper()
	harness.Await(t, time.Minute, n.Name+" has space again", func() error {
		readOnly, err := n.Metric("dht_disk_read_only")
		if err == nil && readOnly > 0 {
			err = errors.New("it is full")
		}
		return err
	})
}

// fillUntilFull adds values until no partition accepts any more.
func fillUntilFull(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	value, next := string(harness.RandomBytes(harness.Rand(1, 0), 30_000)), 0
	harness.Await(t, time.Minute, "the nodes are full", func() error {
		next++
		keys := harness.NumberedPairs(fmt.Sprint("growth", next), 64).Keys()
		isRejected := make([]bool, len(keys))
		must(t, harness.EachKey(keys, 8, func(i int, key string) error {
			isRejected[i] = nodes[i%len(nodes)].Put(key, value) != nil
			return nil
		}))
		if slices.Contains(isRejected, false) {
			return errors.New("some writes succeed")
		}
		return nil
	})
}
