package tests

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// TestRejoinAfterEmptyRestartIsLinearizable keeps clients on every port, so a restarted node gets requests from
// the moment its port opens.
func TestRejoinAfterEmptyRestartIsLinearizable(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	history := lincheck.NewHistory()
	stop := startRegisterClients(t, history, nodes)
	for i := range size(9, 2) {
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
	seed := harness.Seed(t)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for id := range 2 * len(nodes) {
		client, rng := harness.NewClient(nodes[id/2].Address()), harness.Rand(seed, uint64(id))
		running.Go(func() {
			defer client.Close()
			tags := make(map[string]string) // the last ETag seen for each key
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("register-%02d", rng.IntN(registerKeys))
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
				start := history.Now()
				reply, outcome, err := client.Send(in)
				if outcome == harness.Odd {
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

// TestLongRejoinWorksWithPeersOfLastRelease upgrades an in-memory cluster, so each node restarts empty.
func TestLongRejoinWorksWithPeersOfLastRelease(t *testing.T) {
	t.Parallel()
	commits := releases(t)
	old := harness.BuildCommit(t, commits[len(commits)-1])
	var nodes []*harness.Node
	for _, name := range []string{"peer1", "peer2", "peer3"} {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{Name: name, Program: old}))
	}
	pairs := harness.Numbered("key", 100)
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
		checkCluster(t, pairs, nodes...)
	}
}

// TestLongMakeRunDemoEndsHealthy runs the commands that the script of make run prints.
func TestLongMakeRunDemoEndsHealthy(t *testing.T) {
	t.Parallel()
	dir, port := t.TempDir(), threeFreePorts(t)
	out, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer out.Close()
	script, err := harness.StartProcess([]string{"sh", "local/cluster.sh", harness.Program(), fmt.Sprint(port), dir}, nil, out)
	must(t, err)
	interrupt := sync.OnceFunc(func() { harness.Shell(t, fmt.Sprint("kill -TERM ", script.PID())) })
	defer interrupt()
	printed := func(words string) (text string) {
		harness.Await(t, time.Minute, "the script prints "+words, func() error {
			all, err := os.ReadFile(out.Name())
			if text = string(all); err == nil && !strings.Contains(text, words) {
				err = errors.New(text)
			}
			return err
		})
		return text
	}
	var demo []string
	for line := range strings.Lines(printed("Ctrl-C")) {
		if strings.HasPrefix(line, "  ") {
			demo = append(demo, line)
		}
	}
	expectExit(t, harness.Shell(t, "set -e; trap 'kill $!; wait' EXIT\n"+strings.Join(demo, "")), exitOK, "hello", "healthy", "peer3")
	interrupt()
	printed("stopped")
	for p := port; p < port+3; p++ {
		if _, err := harness.NewClient(fmt.Sprint("localhost:", p)).Do("GET", "/healthz", nil); err == nil {
			t.Errorf("a node still runs on port %d", p)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*.pid")); len(left) > 0 {
		t.Errorf("pid files are left: %v", left)
	}
}

// threeFreePorts returns the first of three free ports in a row.
func threeFreePorts(t *testing.T) int {
	isFree := func(port int) bool {
		l, err := net.Listen("tcp", fmt.Sprint("localhost:", port))
		return err == nil && l.Close() == nil
	}
	for range 100 {
		if first := harness.FreePort(t); isFree(first+1) && isFree(first+2) {
			return first
		}
	}
	t.Fatal("there are no three free ports in a row")
	return 0
}
