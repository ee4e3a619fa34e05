//go:build unix

package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestLockRunsCommandAndReturnsItsStatus(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	got := n.run(t, "input", "lock", "k", "--", "sh", "-c", `cat; test "$DHT_LOCK_TOKEN" -gt 1000 && exit 7`)
	got.expect(t, "a command with a status of its own", 7, "input")
	n.run(t, "", "get", "k").expect(t, "the lock afterwards", exitNotFound, "")
	n.run(t, "", "lock", "k", "--", "sh", "-c", "kill -9 $$").expect(t, "a command that is killed", exitSignalled+9, "")
	n.run(t, "", "lock", "k", "--", "/no/such/command").expect(t, "a command that is not there", exitNotStarted, "")
	n.run(t, "", "lock", "k", "true").expect(t, "a command without --", exitUsage, "")

	n.run(t, "", "put", "k", "somebody else's").expect(t, "put", exitOK, "")
	n.run(t, "", "lock", "--timeout", "100ms", "k", "--", "true").expect(t, "a lock that others hold", exitConditionFailed, "")
	n.run(t, "", "get", "k").expect(t, "the others' lock", exitOK, "somebody else's")
}

// In a crontab, status 4 means that another machine does the work. If no node responds, none does.
func TestLockDistinguishesUnreachableFromHeld(t *testing.T) {
	hung, err := net.Listen("tcp", "localhost:0") // accepts connections and never responds
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	for what, address := range map[string]string{"no node runs": deadAddress(t), "the node hangs": hung.Addr().String()} {
		n := &testNode{address: address}
		got := n.run(t, "", "lock", "--timeout", "100ms", "k", "--", "true")
		got.expect(t, what, exitUnavailable, "")
		if !strings.Contains(got.stderr, `cannot read the lock "k"`) {
			t.Errorf("%s: it printed %q", what, got.stderr)
		}
	}
}

func TestLockReportsWhyItWaits(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "k", "somebody else's").expect(t, "put", exitOK, "")
	for address, want := range map[string]string{n.address: "it is held\n", deadAddress(t): "cannot request the lock"} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var shown harness.Buffer
		p := &program{stdout: &shown, stderr: &terminalWriter{to: &shown}, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + address})}
		ended := make(chan int)
		go func() { ended <- p.run(ctx, []string{"lock", "k", "--", "true"}) }()
		for !strings.Contains(shown.String(), want) && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		cancel()
		if status := <-ended; status == exitOK || strings.Count(shown.String(), want) != 1 {
			t.Errorf("at %s: got exit status %d and %q, want an error and %q once", address, status, shown.String(), want)
		}
	}
}

// startLocked runs script under dht lock, and waits until it has created the file "$1". The channel gets the result.
func (n *testNode) startLocked(t *testing.T, script string) <-chan cliResult {
	t.Helper()
	file, result := filepath.Join(t.TempDir(), "runs"), make(chan cliResult, 1)
	go func() {
		result <- n.run(t, "", "lock", "--ttl", "1s", "k", "--", "sh", "-c", script, "sh", file)
	}()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		if _, err := os.Stat(file); err == nil {
			return result
		}
		if time.Now().After(deadline) {
			t.Fatal("the command did not start")
		}
	}
}

func TestLockLossTerminatesCommand(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	result := n.startLocked(t, `trap 'echo signalled; exit 0' TERM; touch "$1"; while :; do sleep 0.01; done`)
	n.run(t, "", "del", "k").expect(t, "del", exitOK, "")
	got := <-result
	got.expect(t, "the command whose lock was lost", exitError, "signalled\n")
	if !strings.Contains(got.stderr, "the lock is lost") {
		t.Errorf("it printed %q", got.stderr)
	}
}

func TestLockForwardsSignals(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	result := n.startLocked(t, `trap 'echo signalled; exit 3' USR1; touch "$1"; while :; do sleep 0.01; done`)
	if err := syscall.Kill(os.Getpid(), syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	(<-result).expect(t, "a command that got SIGUSR1", 3, "signalled\n")
}

// childScript runs a child as scripts do, without exec. The child writes "$1" when it starts, and says when it ends.
const childScript = `sh -c 'trap "echo child stopped; exit" TERM; touch "$1"; for i in $(seq 600); do sleep 0.1; done' sh "$1" 2>/dev/null; true`

func TestLockStopsChildrenOfCommand(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	result := n.startLocked(t, childScript)
	n.run(t, "", "del", "k").expect(t, "del", exitOK, "")
	(<-result).expect(t, "the lock is lost", exitError, "child stopped\n")
}

func TestLockWithOnlyWritePermissionSeesThatItIsHeld(t *testing.T) {
	token := runCLI(t, "", nil, "token", "job", "write:")
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte(token.stdout), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_TOKEN", token.stderr)
	n := startNode(t, nil, "--name", "peer1", "--tokens", tokens)
	n.run(t, "", "put", "k", "somebody else's", "--ttl", "1h").expect(t, "put", exitOK, "")
	n.run(t, "", "lock", "--timeout", "100ms", "k", "--", "true").expect(t, "a lock that others hold", exitConditionFailed, "")
}

func TestLockSaysWhenItCanNeverCome(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "k", "a value").expect(t, "put", exitOK, "")
	n.runUntil(t, `the key "k" has no TTL, so it never expires`, "lock", "k", "--", "true")
}
