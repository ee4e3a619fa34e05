//go:build e2e

package cli_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestCLIClusterCommands(t *testing.T) {
	t.Parallel()
	nodes := harness.StartAll(t, 2)
	harness.ExpectOutput(t, nodes[0], "peer1\n", "peers")
	harness.RunCLI(t, nodes[1], harness.ExitOK, "join", nodes[0].Contact())
	harness.ExpectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	harness.ExpectOutput(t, nodes[1], "peer2\npeer1\n", "peers")

	pairs := harness.NumberedPairs("key", 50).Union(harness.Pairs{"two\r\nlines": "", "50%": ""})
	harness.Load(t, pairs, nodes...)
	var local []string
	want := slices.Concat([]string{"50%25"}, harness.NumberedPairs("key", 50).Keys(), []string{"two%0D%0Alines"})
	for _, n := range nodes {
		local = append(local, strings.Fields(harness.RunCLI(t, n, harness.ExitOK, "keys", "--local").Stdout)...)
		harness.ExpectOutput(t, n, strings.Join(want, "\n")+"\n", "keys")
		harness.ExpectOutput(t, n, "key-0040\nkey-0041\nkey-0042\nkey-0043\nkey-0044\nkey-0045\nkey-0046\nkey-0047\nkey-0048\nkey-0049\n", "keys", "key-004")
		harness.ExpectOutput(t, n, "key-0007\tvalue 7 of key\n", "get", "-r", "key-0007")
	}
	slices.Sort(local)
	if !slices.Equal(local, want) {
		t.Errorf("keys --local: got %q, want %q", local, want)
	}

	for _, args := range [][]string{{"where", "k"}, {"top", "--help"}} {
		if r := harness.RunCLI(t, nodes[0], harness.ExitOK, args...); r.Stdout == "" {
			t.Errorf("dht %q printed nothing", args)
		}
	}

	harness.RunCLI(t, nodes[0], harness.ExitOK, "leave", "peer2")
	harness.CheckPeers(t, nodes[0])
	harness.CheckPeers(t, nodes[1])
	harness.RunCLI(t, nodes[0], harness.ExitFailure, "leave", "peer2")

	harness.RunCLI(t, nodes[1], harness.ExitOK, "join", nodes[0].Address())
	harness.ExpectOutput(t, nodes[0], "peer1\npeer2\n", "peers")
	harness.RunCLI(t, nodes[1], harness.ExitOK, "leave")
	harness.RunCLI(t, nodes[1], harness.ExitFailure, "join", "dead:"+harness.DeadAddress(t))
	harness.RunCLI(t, nodes[1], harness.ExitUsage, "join", "garbage")
}

// TestCLILockDistinguishesHeldFromUnreachable acts as a cron job on two machines. Only exit status 4 means that the
// other machine runs the job.
func TestCLILockDistinguishesHeldFromUnreachable(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	harness.ExpectOutput(t, n, "done\n", "lock", "nightly", "--", "echo", "done")
	job := []string{"lock", "--timeout", "300ms", "nightly", "--", "echo", "done"}
	// A node that takes longer than the timeout to respond is rightly reported as unreachable.
	expectHeld := func() {
		t.Helper()
		var r harness.Result
		harness.Await(t, time.Minute, "the node responds within the job's timeout", func() error {
			if r = harness.Exec(t, "", append([]string{"--addr", n.Address()}, job...)...); r.Exit == harness.ExitLockUnknown {
				return errors.New(r.Stderr)
			}
			return nil
		})
		harness.ExpectExit(t, r, harness.ExitConditionFailed, "it was held by another client")
	}
	harness.RunCLI(t, n, harness.ExitOK, "put", "nightly", "the other machine")
	expectHeld()
	must(t, n.Freeze())
	harness.RunCLI(t, n, harness.ExitLockUnknown, job...)
	must(t, n.Thaw())
	expectHeld()
	n.Kill()
	harness.RunCLI(t, n, harness.ExitLockUnknown, job...)
}
