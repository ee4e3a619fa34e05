package tests

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestCrashOfAllNodesLosesNoAcknowledgedWrite kills all nodes while clients write; one round uses SIGTERM instead.
// The nodes restart without a new join, and after a kill with the roles that they had.
func TestCrashOfAllNodesLosesNoAcknowledgedWrite(t *testing.T) {
	for _, count := range []int{1, size(4, 3)} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			rng := harness.Rand(harness.Seed(t), 0)
			nodes := harness.DurableCluster(t, count)
			pairs := harness.Numbered("key", 300)
			harness.Load(t, pairs, nodes...)
			before := harness.AwaitSettled(t, nodes)
			for round := range size(4, 2) {
				w := startWriters(nodes, round)
				w.awaitAcknowledged(t, 200)
				if round == 1 {
					w.stop() // a stopping node would wait for its requests, and those for the other nodes
					must(t, harness.Together(nodes, (*harness.Node).Stop))
				} else {
					for _, i := range rng.Perm(count) {
						nodes[i].Kill()
					}
				}
				w.stop()
				restartAll(t, nodes, rng)
				after := harness.AwaitSettled(t, nodes)
				if round == 1 {
					expectSameCluster(t, before, after)
				} else {
					expectSameRoles(t, before, after)
				}
				before = after
				pairs = pairs.Union(w.verify(t, nodes))
				checkCluster(t, pairs, nodes...)
			}
		})
	}
}

// TestLongBitRotInSSTablesLosesNoData flips bits in the SSTables of a stopped node. Either it restarts and repairs
// the damage from other replicas, or it exits with instructions, which the test follows. It never serves wrong data.
func TestLongBitRotInSSTablesLosesNoData(t *testing.T) {
	t.Parallel()
	rng := harness.Rand(harness.Seed(t), 0)
	nodes := harness.DurableCluster(t, 3)
	pairs := harness.Numbered("key", 300)
	harness.Load(t, pairs, nodes...)
	harness.AwaitSettled(t, nodes)
	rotten := nodes[0]
	rotten.Kill()
	rotten.Restart() // flushes the WAL into SSTables
	for range 3 {
		harness.AwaitSettled(t, nodes)
		rotten.Kill()
		flipBits(t, rng, filepath.Join(rotten.DataDir, "store/*.sst"))
		rotten.Launch(rotten.Port)
		if err := rotten.WaitReady(20 * time.Second); err != nil {
			must(t, rotten.WaitExit(20*time.Second))
			rotten.AwaitLog("start the node under its name")
			must(t, os.RemoveAll(rotten.DataDir))
			rotten.Restart()
			must(t, rotten.Join(nodes[1].Contact()))
		}
		harness.Verify(t, pairs, nodes...)
	}
	checkCluster(t, pairs, nodes...)
}

// flipBits flips three bits in each file that matches.
func flipBits(t *testing.T, rng *rand.Rand, pattern string) {
	t.Helper()
	names, err := filepath.Glob(pattern)
	must(t, err)
	if len(names) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	for _, name := range names {
		content, err := os.ReadFile(name)
		must(t, err)
		for range min(3, len(content)) {
			content[rng.IntN(len(content))] ^= 1 << rng.IntN(8)
		}
		must(t, os.WriteFile(name, content, 0o600))
	}
}

// expectSameRoles fails the test unless both maps are of one cluster and have the same replicas in the same roles.
func expectSameRoles(t *testing.T, before, after *harness.Ring) {
	t.Helper()
	expectSameCluster(t, before, after)
	for p := range before.Table {
		if got, want := after.Table[p], before.Table[p]; !reflect.DeepEqual(got, want) {
			t.Fatalf("partition %d: got %+v, want the roles as before, %+v", p, got, want)
		}
	}
}

// expectSameCluster fails the test unless both maps are of one cluster and each in-sync set has kept its size. After
// SIGTERM to all nodes the roles may differ: the last node to stop can be alone for over a second. It then marks the
// others down, and partitions below their minimum are planned without them.
func expectSameCluster(t *testing.T, before, after *harness.Ring) {
	t.Helper()
	if before.Cluster != after.Cluster || after.Version < before.Version {
		t.Errorf("ring: got version %d of cluster %s, want at least %d of %s",
			after.Version, after.Cluster, before.Version, before.Cluster)
	}
	for p := range before.Table {
		if got, want := len(after.Table[p].InSync), len(before.Table[p].InSync); got != want {
			t.Fatalf("partition %d has %d in-sync replicas, want %d as before", p, got, want)
		}
	}
}

// restartAll starts all nodes in random order and waits until all are ready.
func restartAll(t *testing.T, nodes []*harness.Node, rng *rand.Rand) {
	t.Helper()
	for _, i := range rng.Perm(len(nodes)) {
		nodes[i].Launch(nodes[i].Port)
	}
	for _, n := range nodes {
		n.AwaitReady()
	}
}

// writers are clients that each count up in a key of their own, through all nodes in turn.
type writers struct {
	all     [6]writer
	stopped atomic.Bool
	acks    atomic.Int64
	running sync.WaitGroup
}

// writer is one of them. Its fields belong to its goroutine until stop returns.
type writer struct {
	key          string
	acknowledged int // the last number that was acknowledged
	attempted    int // the last number that was sent, whatever the outcome
}

func startWriters(nodes []*harness.Node, round int) *writers {
	w := new(writers)
	clients := make([]*harness.Client, len(nodes))
	for i, n := range nodes {
		clients[i] = n.Client
	}
	for i := range w.all {
		one := &w.all[i]
		one.key = fmt.Sprintf("counter-%d-%d", round, i)
		w.running.Go(func() {
			for turn := i; !w.stopped.Load(); turn++ {
				one.attempted++
				if err := clients[turn%len(clients)].Put(one.key, strconv.Itoa(one.attempted)); err == nil {
					one.acknowledged = one.attempted
					w.acks.Add(1)
				}
			}
		})
	}
	return w
}

// awaitAcknowledged waits for that many more acknowledged writes.
func (w *writers) awaitAcknowledged(t *testing.T, more int64) {
	t.Helper()
	want := w.acks.Load() + more
	harness.Await(t, 30*time.Second, "writes are acknowledged", func() error {
		if n := w.acks.Load(); n < want {
			return fmt.Errorf("%d of %d are", n, want)
		}
		return nil
	})
}

func (w *writers) stop() {
	w.stopped.Store(true)
	w.running.Wait()
}

// verify checks that each counter is between its last acknowledged and its last attempted value, and returns the
// current values.
func (w *writers) verify(t *testing.T, nodes []*harness.Node) harness.Pairs {
	t.Helper()
	pairs := make(harness.Pairs)
	for i := range w.all {
		one := &w.all[i]
		value, _, err := nodes[i%len(nodes)].Get(one.key)
		must(t, err)
		got, err := strconv.Atoi(value)
		if err != nil || got < one.acknowledged || got > one.attempted {
			t.Errorf("%s: got %q, want a number from %d (acknowledged) to %d (tried)", one.key, value, one.acknowledged, one.attempted)
		}
		pairs[one.key] = value
	}
	return pairs
}
