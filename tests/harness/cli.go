package harness

import (
	"slices"
	"strconv"
	"strings"
)

// Exit statuses that scripts rely on.
const (
	ExitOK              = 0
	ExitFailure         = 1 // nothing took effect
	ExitUsage           = 2 // the command line is invalid
	ExitNotFound        = 3 // the key has no value
	ExitConditionFailed = 4 // a conditional write failed, or another client holds the lock

	ExitLockUnknown = 125 // dht lock got no response from any node within --timeout
)

// RunCLI runs a subcommand against a node and fails the test unless it exits with that status.
func RunCLI(t T, n *Node, status int, args ...string) Result {
	t.Helper()
	r := Exec(t, "", slices.Insert(slices.Clone(args), 1, "--addr", n.Address())...)
	if r.Exit != status {
		t.Errorf("dht %q: got exit status %d, want %d; it printed %q and %q", args, r.Exit, status, r.Stdout, r.Stderr)
	}
	if status != ExitOK && strings.TrimSpace(r.Stderr) == "" {
		t.Errorf("dht %q: exit status %d, and nothing on the error output", args, status)
	}
	return r
}

// ExpectOutput runs a subcommand that must succeed and print exactly want.
func ExpectOutput(t T, n *Node, want string, args ...string) {
	t.Helper()
	if r := RunCLI(t, n, ExitOK, args...); r.Stdout != want {
		t.Errorf("dht %q: printed %q, want %q", args, r.Stdout, want)
	}
}

// ExpectExit fails the test unless a command exited with status and printed these words.
func ExpectExit(t T, r Result, status int, words ...string) {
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

// ExpectCLIError fails the test unless the command fails, without a stack trace, and prints one of the words.
func ExpectCLIError(t T, args []string, words ...string) {
	t.Helper()
	r := Exec(t, "", args...)
	if r.Exit <= 0 || strings.Contains(r.Stderr, "goroutine ") {
		t.Errorf("dht %q: got exit status %d and %q, want an error without a stack trace", args, r.Exit, r.Stderr)
	}
	if !slices.ContainsFunc(words, func(word string) bool { return strings.Contains(r.Stderr, word) }) {
		t.Errorf("dht %q: got %q, want one of %q in it", args, r.Stderr, words)
	}
}

// ServeArgs returns the command line of a node on a free port.
func ServeArgs(t T, name string, more ...string) []string {
	t.Helper()
	return append([]string{"serve", "--name", name, "--port", strconv.Itoa(FreePort(t))}, more...)
}
