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
	for what, address := range map[string]string{"no node runs": "localhost:1", "the node hangs": hung.Addr().String()} {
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
	for address, want := range map[string]string{n.address: "it is held\n", "localhost:1": "cannot request the lock"} {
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
