//go:build e2e

package cluster_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestRejoinAfterEmptyRestartIsLinearizable keeps clients on every port, so a restarted node gets requests from
// the moment its port opens.
func TestRejoinAfterEmptyRestartIsLinearizable(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	history := lincheck.NewHistory()
	stop := startRegisterClients(t, history, nodes)
	for i := range soak.Size(2, 9) {
		n := nodes[i%len(nodes)]
		awaitAllVoters(t, nodes)
		n.Kill()
		n.SetArgs()
		n.Restart()
		if i%2 == 0 { // earlier releases needed this join, and scripts may still send it
			must(t, n.Join(harness.Without(nodes, n)[0].Contact()))
		}
	}
	awaitAllVoters(t, nodes)
	harness.CheckPeers(t, nodes...)
	stop()
	all, open := history.Size()
	t.Logf("%d operations, %d of them with an unknown outcome", all, open)
	if all-open < 100 {
		t.Errorf("only %d operations have a known outcome", all-open)
	}
	violations, err := history.Check()
	must(t, err)
	for _, violation := range violations {
		t.Error(violation)
	}
}

// startRegisterClients runs two clients against each node's address, up or not, until stop is called.
func startRegisterClients(t *testing.T, history *lincheck.History, nodes []*harness.Node) (stop func()) {
	seed := soak.Seed(t)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for id := range 2 * len(nodes) {
		client, rng := harness.NewClient(nodes[id/2].Address()), harness.Rand(seed, uint64(id))
		running.Go(func() {
			defer client.Close()
			tags := make(map[string]string) // the last ETag seen for each key
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("register-%02d", rng.IntN(clients.RegisterKeys))
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
				start := history.Now()
				reply, outcome, err := client.Send(in)
				if outcome == harness.Invalid {
					t.Error(err)
				}
				if outcome != harness.Failed {
					history.Record(id, in, reply.Output, start)
				}
				if reply.Tag != "" {
					tags[key] = reply.Tag
				}
				time.Sleep(2 * time.Millisecond)
			}
		})
	}
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// awaitAllVoters waits until the cluster has settled and every node lists all nodes as Raft voters. Only then
// does the cluster survive the loss of any one.
func awaitAllVoters(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	ring := harness.AwaitSettled(t, nodes)
	harness.Await(t, time.Minute, "all nodes are voters", func() error {
		for _, n := range nodes {
			var raft struct{ Voters []string }
			if err := n.JSON("/dht/raft", &raft); err != nil {
				return err
			}
			for id := range ring.Names() {
				if len(raft.Voters) != len(nodes) || !strings.Contains(fmt.Sprint(raft.Voters), id) {
					return fmt.Errorf("%s knows the voters %v", n.Name, raft.Voters)
				}
			}
		}
		return nil
	})
}

// TestRejoinWorksWithPeersOfLastRelease upgrades an in-memory cluster, so each node restarts empty.
func TestRejoinWorksWithPeersOfLastRelease(t *testing.T) {
	t.Parallel()
	commits := harness.Releases(t)
	old := harness.BuildCommit(t, commits[len(commits)-1])
	var nodes []*harness.Node
	for _, name := range []string{"peer1", "peer2", "peer3"} {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{Name: name, Program: old}))
	}
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, harness.JoinAll(t, nodes)...)
	for _, n := range nodes {
		awaitAllVoters(t, nodes)
		n.Kill()
		n.SetProgram("")
		n.Restart()
		key := pairs.Keys()[0]
		if value, _, err := n.Get(key); err != nil || value != pairs[key] {
			t.Errorf("the first read through %s: got %q, %v, want %q", n.Name, value, err, pairs[key])
		}
		harness.CheckCluster(t, pairs, nodes...)
	}
}

// TestRejoinAfterDataLoss restarts a node empty, under the same name and port.
func TestRejoinAfterDataLoss(t *testing.T) {
	for _, kind := range []string{"in memory", "on disk"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var nodes []*harness.Node
			if kind == "in memory" {
				nodes = harness.Cluster(t, 3)
			} else {
				nodes = harness.DurableCluster(t, 3)
			}
			pairs := harness.NumberedPairs("key", 200)
			harness.Load(t, pairs, nodes...)
			harness.AwaitSettled(t, nodes)
			nodes[2].Kill()
			must(t, os.RemoveAll(nodes[2].DataDir))
			nodes[2].Restart()
			harness.CheckCluster(t, pairs, nodes...)
		})
	}
}
