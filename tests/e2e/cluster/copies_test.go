//go:build e2e

package cluster_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// These tests check that a planned change never gives up a partition's second copy (P25). They write keys, make the
// change, destroy the node that the cluster can least afford to lose, and read the keys.

// slowMoves makes a few megabytes take as long to move as large data would.
var slowMoves = []string{"--partitions", "16", "--background-rate", "64K"}

var slowMovesOfTwoReplicas = slices.Concat(slowMoves, []string{"--replicas", "2"})

// slowValueBytes makes each partition larger than one chunk of a transfer, so that no move ends before it is throttled.
const slowValueBytes = 32 << 10

// startWithOldKeys starts a durable cluster with values that do not compress.
func startWithOldKeys(t *testing.T, count, valueBytes int, args ...string) ([]*harness.Node, harness.Pairs) {
	t.Helper()
	nodes := harness.DurableCluster(t, count, args...)
	harness.AwaitSettled(t, nodes)

	pairs, rng := make(harness.Pairs), harness.Rand(1, 0)
	for i := range 200 {
		pairs[fmt.Sprint("old", i)] = string(harness.RandomBytes(rng, valueBytes))
	}
	harness.Load(t, pairs, nodes...)
	return nodes, pairs
}

func TestRestartDuringJoinKeepsSecondCopy(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 3, slowValueBytes, slowMovesOfTwoReplicas...)
	nodes = addNodes(t, nodes, 1, slowMovesOfTwoReplicas)
	restartSourceOfMoves(t, nodes)
	destroyOneAndVerify(t, pairs, nodes)
}

func TestRestartAfterWeightChangeKeepsSecondCopy(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 4, slowValueBytes, slowMovesOfTwoReplicas...)
	nodes[3].SetArgs(slices.Concat(slowMovesOfTwoReplicas, []string{"--weight", "3"})...)
	restartGracefully(t, nodes[3], nodes[0])
	restartSourceOfMoves(t, nodes)
	destroyOneAndVerify(t, pairs, nodes)
}

func TestRestartAfterLoweringReplicasKeepsSecondCopyWhileNodeIsDown(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 5, 100, "--partitions", "64")
	up, down := nodes[:4], nodes[4]
	stopAndAwaitDown(t, down, up[0])
	missed := harness.NumberedPairs("missed", 200) // the old files of the node that is down cannot rescue these
	harness.Load(t, missed, up...)

	harness.RunCLI(t, up[0], harness.ExitOK, "config", "replicas", "2", "--yes")
	restartSourceOfMoves(t, up)
	destroyOneAndVerify(t, pairs.Union(missed), up, down)
}

func TestRestartWhileTwoNodesGrowToFourKeepsSecondCopy(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 2, slowValueBytes, slowMoves...)
	nodes = addNodes(t, nodes, 2, slowMoves)
	restartSourceOfMoves(t, nodes)
	destroyOneAndVerify(t, pairs, nodes)
}

func TestGrowingClusterAcknowledgesNoWriteOnOneDisk(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 2, slowValueBytes, slowMoves...)
	nodes = addNodes(t, nodes, 1, slowMoves)
	stopAndAwaitDown(t, nodes[1], nodes[0])
	acknowledged := tryWrites(nodes[0], harness.NumberedPairs("new", 128))
	t.Logf("%d new keys were acknowledged", len(acknowledged))
	destroyAndVerify(t, pairs.Union(acknowledged), nodes[0], nodes[2], nodes[1])
}

func TestLeaveIsRefusedIfOneOfThreeNodesIsDown(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 3, 100, "--partitions", "16")
	stopAndAwaitDown(t, nodes[2], nodes[0])
	missed := harness.NumberedPairs("missed", 200)
	harness.Load(t, missed, nodes[:2]...)

	refusal := harness.RunCLI(t, nodes[1], harness.ExitFailure, "leave").Stderr
	for _, words := range []string{"only 1 node would stay up", nodes[2].Name, "dht forget"} {
		if !strings.Contains(refusal, words) {
			t.Errorf("the output of dht leave lacks %q:\n%s", words, refusal)
		}
	}
	destroyAndVerify(t, pairs.Union(missed), nodes[0], nodes[1], nodes[2])
}

func TestCrashOfLeaverKeepsSecondCopyWhileTwoNodesMoveToNewMachines(t *testing.T) {
	t.Parallel()
	nodes, pairs := startWithOldKeys(t, 2, slowValueBytes, slowMoves...)
	nodes = addNodes(t, nodes, 2, slowMoves)
	leaver, client := nodes[1], nodes[1].Client
	left := make(chan error, 1)
	go func() { left <- client.Leave() }()
	id := peerOf(awaitRing(t, nodes[0], "the leave has begun", func(r *harness.Ring) bool { return peerOf(r, leaver).State == "leaving" }), leaver).ID

	leaver.Kill()
	<-left
	awaitRing(t, nodes[0], "the leaver is out of sync", func(r *harness.Ring) bool {
		return !slices.ContainsFunc(r.Table, func(row harness.RingRow) bool { return slices.Contains(row.InSync, id) })
	})
	destroyAndVerify(t, pairs, nodes[0], nodes[2], leaver)
}

func TestLeaveKeepsSecondCopyWhileNodeIsDown(t *testing.T) {
	t.Parallel()
	l := startLeaveWhileNodeIsDown(t)
	up := l.others
	if l.awaitStall() {
		up = append(up, l.leaver)
	}
	destroyOneAndVerify(t, l.pairs, up, l.down)
}

func TestAdviceEndsLeaveThatWaitsForDownNode(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, advice string
		follow       func(*blockedLeave) (members []*harness.Node)
	}{
		{"start", "start the nodes that are down", func(l *blockedLeave) []*harness.Node {
			l.down.Restart()
			l.expectExit(harness.ExitOK)
			return append(l.others, l.down)
		}},
		{"wait", "wait until the cluster has replaced them", func(l *blockedLeave) []*harness.Node {
			harness.RunCLI(l.t, l.others[0], harness.ExitOK, "config", "replace-after", "5s") // instead of five minutes
			l.expectExit(harness.ExitOK)
			return l.others
		}},
		{"forget", "dht forget peer5", func(l *blockedLeave) []*harness.Node {
			harness.RunCLI(l.t, l.others[0], harness.ExitOK, "forget", "peer5")
			l.expectExit(harness.ExitOK)
			return l.others
		}},
		{"cancel", "dht leave --cancel peer4", func(l *blockedLeave) []*harness.Node {
			harness.RunCLI(l.t, l.others[0], harness.ExitOK, "leave", "--cancel", "peer4")
			l.expectExit(harness.ExitFailure)
			harness.AwaitReadyz(l.t, l.leaver)
			return append(l.others, l.leaver)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			l := startLeaveWhileNodeIsDown(t)
			if l.awaitStall(test.advice) {
				harness.VerifyValues(t, l.pairs, test.follow(l)...)
			}
		})
	}
}

// addNodes starts nodes that join the cluster, and returns all nodes while the replicas are still moving.
func addNodes(t *testing.T, nodes []*harness.Node, count int, args []string) []*harness.Node {
	t.Helper()
	args = slices.Concat(args, []string{"--join", nodes[0].Address()})
	for range count {
		nodes = append(nodes, harness.StartDurable(t, fmt.Sprint("peer", len(nodes)+1), args...))
	}

	awaitRing(t, nodes[0], "the new nodes have joined", func(r *harness.Ring) bool {
		return len(r.Peers) == len(nodes) && !slices.ContainsFunc(r.Peers, func(p harness.RingPeer) bool { return p.Importing })
	})
	harness.Await(t, time.Minute, "Raft survives the loss of a node", func() error {
		raft, err := nodes[0].Raft()
		if err == nil && len(raft.Voters) < 3 {
			err = fmt.Errorf("the voters are %v", raft.Voters)
		}
		return err
	})
	return nodes
}

// tryWrites puts all pairs at once, and returns those that are acknowledged within a few seconds.
func tryWrites(n *harness.Node, pairs harness.Pairs) harness.Pairs {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()

	var mu sync.Mutex
	var writes sync.WaitGroup
	acknowledged := make(harness.Pairs)
	for key, value := range pairs {
		writes.Go(func() {
			if res, err := n.DoContext(ctx, http.MethodPut, harness.KeyPath(key), []byte(value)); err == nil && res.Status == http.StatusOK {
				mu.Lock()
				defer mu.Unlock()
				acknowledged[key] = value
			}
		})
	}
	writes.Wait()
	return acknowledged
}

// awaitRing returns the node's partition map, once isReached accepts it.
func awaitRing(t *testing.T, n *harness.Node, goal string, isReached func(*harness.Ring) bool) (ring *harness.Ring) {
	t.Helper()
	harness.Await(t, time.Minute, goal, func() (err error) {
		if ring, err = n.Ring(); err == nil && !isReached(ring) {
			err = fmt.Errorf("the map is %+v", *ring)
		}
		return err
	})
	return ring
}

// newestRing returns the newest of the nodes' partition maps. A node that has just restarted may have an old one.
func newestRing(t *testing.T, nodes []*harness.Node) (newest *harness.Ring) {
	t.Helper()
	for _, n := range nodes {
		ring, err := n.Ring()
		must(t, err)
		if newest == nil || ring.Version > newest.Version {
			newest = ring
		}
	}
	return newest
}

func peerOf(r *harness.Ring, n *harness.Node) harness.RingPeer {
	return r.Peers[slices.IndexFunc(r.Peers, func(p harness.RingPeer) bool { return p.Name == n.Name })]
}

// outgoingReplicas counts, by node name, the replicas that are outside the target and one of only two in sync.
func outgoingReplicas(r *harness.Ring) map[string]int {
	names, counts := r.Names(), make(map[string]int)
	for _, row := range r.Table {
		for _, id := range row.InSync {
			if len(row.InSync) == 2 && !slices.Contains(row.Target, id) {
				counts[names[id]]++
			}
		}
	}
	return counts
}

// restartSourceOfMoves restarts the node from which the most second copies are moving away.
func restartSourceOfMoves(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	ring := awaitRing(t, nodes[0], "replicas are moving", func(r *harness.Ring) bool { return len(outgoingReplicas(r)) > 0 })
	outgoing := outgoingReplicas(ring)
	source := slices.MaxFunc(nodes, func(a, b *harness.Node) int { return outgoing[a.Name] - outgoing[b.Name] })
	t.Logf("%s restarts while %d of its replicas are moving", source.Name, outgoing[source.Name])
	restartGracefully(t, source, harness.Without(nodes, source)[0])
}

// restartGracefully restarts n, and waits until the replicas that it keeps are in sync again, because a replica that is
// catching up does not count as a copy. It does not wait for moves.
func restartGracefully(t *testing.T, n, observer *harness.Node) {
	t.Helper()
	must(t, n.Stop())
	n.Restart()
	awaitRing(t, observer, n.Name+" has caught up", func(r *harness.Ring) bool {
		p := peerOf(r, n)
		isBehind := func(row harness.RingRow) bool {
			return slices.Contains(row.Former, p.ID) && slices.Contains(row.Target, p.ID)
		}
		return p.State == "active" && !slices.ContainsFunc(r.Table, isBehind)
	})
}

func stopAndAwaitDown(t *testing.T, n, observer *harness.Node) {
	t.Helper()
	must(t, n.Stop())
	awaitRing(t, observer, n.Name+" is down", func(r *harness.Ring) bool {
		return slices.Contains([]string{"down", "replaced"}, peerOf(r, n).State) // it is replaced at once if writes need that
	})
}

// destroyOneAndVerify calls destroyAndVerify for one of the nodes that are up. It prefers a node that has a partition's
// only copy, and otherwise one whose partitions are moving.
func destroyOneAndVerify(t *testing.T, pairs harness.Pairs, up []*harness.Node, stopped ...*harness.Node) {
	t.Helper()
	ring := newestRing(t, up)
	only := ring.OnlyCopies()
	harm := func(n *harness.Node) int {
		id, score := peerOf(ring, n).ID, only[n.Name]*len(ring.Table)
		for _, row := range ring.Table {
			if row.Primary == id && slices.ContainsFunc(row.Target, func(to string) bool { return !slices.Contains(row.InSync, to) }) {
				score++
			}
		}
		return score
	}
	victim := slices.MaxFunc(up, func(a, b *harness.Node) int { return harm(a) - harm(b) })
	t.Logf("%s is destroyed, with the only copy of %d partitions", victim.Name, only[victim.Name])
	destroyAndVerify(t, pairs, victim, harness.Without(up, victim)[0], stopped...)
}

// destroyAndVerify kills and forgets the victim, and reads all pairs through the survivor. The stopped nodes start again
// only after the kill, so that they cannot copy anything first.
func destroyAndVerify(t *testing.T, pairs harness.Pairs, victim, survivor *harness.Node, stopped ...*harness.Node) {
	t.Helper()
	victim.Kill()
	for _, n := range stopped {
		n.Restart()
	}
	harness.RunCLI(t, survivor, harness.ExitOK, "forget", victim.Name, "--lose-data", "--yes")
	harness.VerifyValues(t, pairs, survivor)
}

// blockedLeave is a run of dht leave in a cluster of five nodes with two replicas, one of whose nodes is down.
type blockedLeave struct {
	t            *testing.T
	pairs        harness.Pairs
	leaver, down *harness.Node
	others       []*harness.Node
	output       string   // path of the file with the command's output
	exit         chan int // receives the command's exit status
}

func startLeaveWhileNodeIsDown(t *testing.T) *blockedLeave {
	t.Helper()
	nodes, pairs := startWithOldKeys(t, 5, 100, "--partitions", "64", "--replicas", "2")
	l := &blockedLeave{
		t: t, pairs: pairs, others: slices.Clone(nodes[:3]), leaver: nodes[3], down: nodes[4],
		output: filepath.Join(t.TempDir(), "leave.log"), exit: make(chan int, 1),
	}
	stopAndAwaitDown(t, l.down, nodes[0])

	output, err := os.Create(l.output)
	must(t, err)
	defer output.Close()
	command, err := harness.StartProcess([]string{harness.Program(), "leave", "--addr", nodes[0].Address(), l.leaver.Name}, nil, output)
	must(t, err)
	t.Cleanup(command.Kill)
	go func() { l.exit <- command.Wait() }()
	return l
}

func (l *blockedLeave) printed() string {
	text, err := os.ReadFile(l.output)
	must(l.t, err)
	return string(text)
}

// awaitStall waits until dht leave and dht status name the node that is down, and print the advice. If the leave ends
// instead, awaitStall marks the test as failed and returns false.
func (l *blockedLeave) awaitStall(advice ...string) bool {
	l.t.Helper()
	reason := "too few replicas or zones without " + l.down.Name
	harness.Await(l.t, time.Minute, "dht leave ends, or names "+l.down.Name, func() error {
		if text := l.printed(); len(l.exit) == 0 && !strings.Contains(text, reason) {
			return fmt.Errorf("it printed %q", text)
		}
		return nil
	})
	if len(l.exit) > 0 {
		l.t.Errorf("dht leave did not wait for %s; it printed %q", l.down.Name, l.printed())
		return false
	}

	status := harness.Exec(l.t, "", "status", "--addr", l.others[0].Address())
	for command, text := range map[string]string{"leave": l.printed(), "status": status.Stdout} {
		for _, words := range append(advice, reason) {
			if !strings.Contains(text, words) {
				l.t.Errorf("the output of dht %s lacks %q:\n%s", command, words, text)
			}
		}
	}
	return true
}

func (l *blockedLeave) expectExit(want int) {
	l.t.Helper()
	select {
	case got := <-l.exit:
		if got != want {
			l.t.Fatalf("dht leave: got exit status %d, want %d; it printed %q", got, want, l.printed())
		}
	case <-time.After(time.Minute):
		l.t.Fatalf("dht leave is still running; it printed %q", l.printed())
	}
}
