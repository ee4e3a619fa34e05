//go:build e2e

package cluster_test

import (
	"errors"
	"net/http"
	"os"
	"slices"
	"testing"

	"pipelinedht/tests/harness"
)

func TestLossOfLastReplicaWaitsForOperator(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--replicas", "1", "--partitions", "32")
	pairs := harness.NumberedPairs("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	lost, err := nodes[2].Keys()
	must(t, err)

	nodes[2].Kill()
	must(t, os.RemoveAll(nodes[2].DataDir))
	nodes[2].Restart()
	resp, err := nodes[2].JoinBody(nodes[0].Contact())
	must(t, err)
	if waiting := resp.Header.Get("DHT-Partitions-Waiting"); waiting == "" || waiting == "0" {
		t.Errorf("the join says that %q partitions wait", waiting)
	}
	harness.ExpectExit(t, harness.Exec(t, "", "status", "--addr", nodes[0].Address()), harness.ExitFailure, "failing: ", "peer3 has been down for ", "cannot be served: only peer3 (")

	harness.ExpectExit(t, harness.RunCLI(t, nodes[0], harness.ExitFailure, "forget", nodes[2].Name), harness.ExitFailure, "--lose-data")
	harness.RunCLI(t, nodes[0], harness.ExitOK, "forget", nodes[2].Name, "--lose-data")
	for _, key := range lost {
		delete(pairs, key)
	}
	harness.CheckCluster(t, pairs, nodes...)
	harness.VerifyMissing(t, lost, nodes...)

	for _, key := range lost {
		pairs[key] = "new"
		must(t, nodes[1].Put(key, "new"))
	}
	harness.Verify(t, pairs, nodes...)
}

// TestQuorumLossIsReportedAndRecovered kills two of three in-memory nodes. The survivor reports the problem and
// the remedies, and runs standalone after dht raft recover.
func TestQuorumLossIsReportedAndRecovered(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "32")
	pairs := harness.NumberedPairs("key", 200)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	survivor, gone := nodes[0], nodes[1:]
	harness.ExpectExit(t, recoverNode(t, survivor, "--yes"), harness.ExitFailure, "nothing to recover")
	for _, n := range gone {
		n.Kill()
	}
	remedies := []string{gone[0].Address(), gone[1].Address(), "start the missing nodes again", "dht raft recover --addr " + survivor.Address()}
	harness.AwaitUnready(t, survivor, remedies[3])
	key := pairs.Keys()[0]
	for _, line := range [][]string{{"get", key}, {"put", key, "new"}, {"leave"}, {"forget", gone[0].Name}} {
		harness.ExpectExit(t, harness.RunCLI(t, survivor, harness.ExitFailure, line...), harness.ExitFailure, remedies...)
	}
	harness.ExpectExit(t, harness.Exec(t, "", "status", "--addr", survivor.Address()), harness.ExitFailure, append(remedies, "failing: no key can be read or written", "has been down for")...)
	harness.ExpectExit(t, recoverNode(t, survivor), harness.ExitFailure, "--yes", "kept: ")
	harness.ExpectExit(t, recoverNode(t, survivor, "--yes"), harness.ExitOK, "runs standalone")
	for _, n := range gone {
		n.Restart()
		must(t, n.Join(survivor.Contact()))
	}
	harness.CheckCluster(t, pairs, nodes...)
}

func recoverNode(t *testing.T, n *harness.Node, args ...string) harness.Result {
	t.Helper()
	return harness.Exec(t, "", append([]string{"raft", "recover", "--addr", n.Address()}, args...)...)
}

// TestRecoveredClusterFencesOldQuorum kills three of five nodes and recovers the other two. When the three
// return they are a quorum of the old cluster. They must not revive it (split brain): they report what happened, and
// can join the recovered cluster.
func TestRecoveredClusterFencesOldQuorum(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 5, "--partitions", "32")
	pairs := harness.NumberedPairs("key", 300)
	harness.Load(t, pairs, nodes...)
	deleted := pairs.Keys()[:50]
	for _, key := range deleted {
		must(t, nodes[0].Delete(key))
		delete(pairs, key)
	}
	ring := harness.AwaitSettled(t, nodes)
	survivors, gone := chooseLoss(t, pairs, nodes)
	kept, lost := splitByReplicas(t, pairs, ring, survivors)
	for _, n := range gone {
		n.Kill()
	}
	for _, n := range survivors {
		harness.AwaitUnready(t, n, "dht raft recover --addr")
		harness.ExpectExit(t, recoverNode(t, n, "--yes"), harness.ExitOK)
	}
	must(t, survivors[1].Join(survivors[0].Contact()))
	harness.ExpectExit(t, harness.RunCLI(t, survivors[0], harness.ExitFailure, "get", lost[0]), harness.ExitFailure, "dht raft recover --lose-data")
	harness.ExpectExit(t, recoverNode(t, survivors[1], "--lose-data"), harness.ExitOK, "serves all partitions")
	if after := harness.CheckCluster(t, kept, survivors...); after.Cluster == ring.Cluster {
		t.Errorf("the cluster's id is still %s", after.Cluster)
	}
	harness.VerifyMissing(t, append(lost, deleted...), survivors...)

	for _, n := range gone {
		n.Launch(n.Port)
	}
	for _, n := range gone {
		harness.AwaitUnready(t, n, "recovered without it")
		if _, _, err := n.Get(lost[0]); err == nil {
			t.Errorf("%s serves", n.Name)
		}
		var statusErr *harness.StatusError
		if err := n.Leave(); !errors.As(err, &statusErr) || statusErr.Status != http.StatusConflict {
			t.Errorf("%s leaves: got %v, want 409", n.Name, err)
		}
	}
	for i, key := range kept.Keys()[:10] {
		pairs[key] = "written since"
		must(t, survivors[i%2].Put(key, pairs[key]))
	}
	for _, n := range gone {
		harness.ExpectExit(t, recoverNode(t, n, "--yes"), harness.ExitOK)
		must(t, n.Join(survivors[0].Contact()))
	}
	harness.CheckCluster(t, pairs, nodes...)
	harness.VerifyMissing(t, deleted, nodes...)
}

// chooseLoss returns as gone the nodes that have all replicas of some key. Placement follows the nodes' random IDs, so no
// fixed choice would do. The first node survives.
func chooseLoss(t *testing.T, pairs harness.Pairs, nodes []*harness.Node) (survivors, gone []*harness.Node) {
	t.Helper()
	for key := range pairs {
		place, err := nodes[0].Placement(key)
		must(t, err)
		if place.InSyncOn(nodes[0].Name) {
			continue
		}

		for _, n := range nodes {
			if place.InSyncOn(n.Name) {
				gone = append(gone, n)
			} else {
				survivors = append(survivors, n)
			}
		}
		return survivors, gone
	}

	t.Fatalf("%s has every key", nodes[0].Name)
	return nil, nil
}

// splitByReplicas returns the pairs that have a replica on one of the nodes, and the keys of all others.
func splitByReplicas(t *testing.T, pairs harness.Pairs, ring *harness.Ring, nodes []*harness.Node) (harness.Pairs, []string) {
	t.Helper()
	kept, lost := make(harness.Pairs), []string(nil)
	for key, value := range pairs {
		place, err := nodes[0].Placement(key)
		must(t, err)
		if slices.ContainsFunc(nodes, func(n *harness.Node) bool { return place.InSyncOn(n.Name) }) {
			kept[key] = value
		} else {
			lost = append(lost, key)
		}
	}
	if len(lost) == 0 {
		t.Fatalf("every key has a replica on %v; ring version %d", harness.Names(nodes), ring.Version)
	}
	return kept, lost
}
