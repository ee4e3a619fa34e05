//go:build e2e

package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// dht leave waits rather than give up a second copy (P25). The test follows each piece of advice that the command prints.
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
	nodes, pairs := harness.DurableCluster(t, 5, "--partitions", "64", "--replicas", "2"), harness.NumberedPairs("key", 200)
	harness.AwaitSettled(t, nodes)
	harness.Load(t, pairs, nodes...)
	l := &blockedLeave{
		t: t, pairs: pairs, others: slices.Clone(nodes[:3]), leaver: nodes[3], down: nodes[4],
		output: filepath.Join(t.TempDir(), "leave.log"), exit: make(chan int, 1),
	}
	must(t, l.down.Stop())
	harness.Await(t, time.Minute, l.down.Name+" is down", func() error {
		ring, err := nodes[0].Ring()
		if err == nil && !slices.ContainsFunc(ring.Peers, func(p harness.RingPeer) bool { return p.State == "down" }) {
			err = fmt.Errorf("the peers are %+v", ring.Peers)
		}
		return err
	})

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
func (l *blockedLeave) awaitStall(advice string) bool {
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
		for _, words := range []string{advice, reason} {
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
