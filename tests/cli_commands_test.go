package tests

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Exit statuses that scripts rely on.
const (
	exitOK              = 0
	exitFailure         = 1 // nothing took effect
	exitUsage           = 2 // the command line is invalid
	exitNotFound        = 3 // the key has no value
	exitConditionFailed = 4 // a conditional write failed, or another client holds the lock

	exitLockUnknown = 125 // dht lock: no node has reported who holds the lock
)

// runCLI runs a subcommand against a node and fails the test unless it exits with that status.
func runCLI(t *testing.T, n *harness.Node, status int, args ...string) harness.Result {
	t.Helper()
	r := harness.Exec(t, "", slices.Insert(slices.Clone(args), 1, "--addr", n.Address())...)
	if r.Exit != status {
		t.Errorf("dht %q: got exit status %d, want %d; it printed %q and %q", args, r.Exit, status, r.Stdout, r.Stderr)
	}
	if status != exitOK && strings.TrimSpace(r.Stderr) == "" {
		t.Errorf("dht %q: exit status %d, and nothing on the error output", args, status)
	}
	return r
}

// expectOutput runs a subcommand that must succeed and print exactly want.
func expectOutput(t *testing.T, n *harness.Node, want string, args ...string) {
	t.Helper()
	if r := runCLI(t, n, exitOK, args...); r.Stdout != want {
		t.Errorf("dht %q: printed %q, want %q", args, r.Stdout, want)
	}
}

func TestCLIClusterCommands(t *testing.T) {
	t.Parallel()
	nodes := harness.StartAll(t, 2)
	expectOutput(t, nodes[0], "peer1\n", "peers")
	runCLI(t, nodes[1], exitOK, "join", nodes[0].Contact())
	expectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	expectOutput(t, nodes[1], "peer2\npeer1\n", "peers")
	pairs := harness.NumberedPairs("key", 50).Union(harness.Pairs{"two\r\nlines": "", "50%": ""})
	harness.Load(t, pairs, nodes...)
	var local []string
	want := slices.Concat([]string{"50%25"}, harness.NumberedPairs("key", 50).Keys(), []string{"two%0D%0Alines"})
	for _, n := range nodes {
		local = append(local, strings.Fields(runCLI(t, n, exitOK, "keys", "--local").Stdout)...)
		expectOutput(t, n, strings.Join(want, "\n")+"\n", "keys")
		expectOutput(t, n, "key-0040\nkey-0041\nkey-0042\nkey-0043\nkey-0044\nkey-0045\nkey-0046\nkey-0047\nkey-0048\nkey-0049\n", "keys", "key-004")
		expectOutput(t, n, "key-0007\tvalue 7 of key\n", "get", "-r", "key-0007")
	}
	if slices.Sort(local); !slices.Equal(local, want) {
		t.Errorf("keys --local: got %q, want %q", local, want)
	}
	for _, args := range [][]string{{"where", "k"}, {"top", "--help"}} {
		if r := runCLI(t, nodes[0], exitOK, args...); r.Stdout == "" {
			t.Errorf("dht %q printed nothing", args)
		}
	}
	runCLI(t, nodes[0], exitOK, "leave", "peer2")
	harness.CheckPeers(t, nodes[0])
	harness.CheckPeers(t, nodes[1])
	runCLI(t, nodes[0], exitFailure, "leave", "peer2")
	runCLI(t, nodes[1], exitOK, "join", nodes[0].Address())
	expectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	runCLI(t, nodes[1], exitOK, "leave")
	runCLI(t, nodes[1], exitFailure, "join", "dead:"+deadAddress(t))
	runCLI(t, nodes[1], exitUsage, "join", "garbage")
}

// TestCLILockDistinguishesHeldFromUnreachable acts as a cron job on two machines. Only exit status 4 means that the
// other machine runs the job.
func TestCLILockDistinguishesHeldFromUnreachable(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	expectOutput(t, n, "done\n", "lock", "nightly", "--", "echo", "done")
	job := []string{"lock", "--timeout", "300ms", "nightly", "--", "echo", "done"}
	// A node that takes longer than the timeout to respond is rightly reported as unreachable.
	expectHeld := func() {
		t.Helper()
		var r harness.Result
		harness.Await(t, time.Minute, "the node responds within the job's timeout", func() error {
			if r = harness.Exec(t, "", append([]string{"--addr", n.Address()}, job...)...); r.Exit == exitLockUnknown {
				return errors.New(r.Stderr)
			}
			return nil
		})
		expectExit(t, r, exitConditionFailed, "others held the lock")
	}
	runCLI(t, n, exitOK, "put", "nightly", "the other machine")
	expectHeld()
	must(t, n.Freeze())
	runCLI(t, n, exitLockUnknown, job...)
	must(t, n.Thaw())
	expectHeld()
	n.Kill()
	runCLI(t, n, exitLockUnknown, job...)
}

// expectExit fails the test unless a command exited with status and printed these words.
func expectExit(t *testing.T, r harness.Result, status int, words ...string) {
	t.Helper()
	if r.Exit != status {
		t.Fatalf("exit status %d, want %d; printed %q, %q", r.Exit, status, r.Stdout, r.Stderr)
	}
	for _, word := range words {
		if !strings.Contains(r.Stdout+r.Stderr, word) {
			t.Errorf("it printed %q, %q; want %q in it", r.Stdout, r.Stderr, word)
		}
	}
}
