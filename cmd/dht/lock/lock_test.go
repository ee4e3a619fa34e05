//go:build unix

package lock

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

func TestLockRunsCommandAndReturnsItsStatus(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	got := n.Run(t, "input", "lock", "k", "--", "sh", "-c", `cat; test "$DHT_LOCK_TOKEN" -gt 1000 && exit 7`)
	got.Expect(t, "a command with a status of its own", 7, "input")
	n.Run(t, "", "get", "k").Expect(t, "the lock afterwards", cli.ExitNotFound, "")
	n.Run(t, "", "lock", "k", "--", "sh", "-c", "kill -9 $$").Expect(t, "a command that is killed", exitSignalled+9, "")
	n.Run(t, "", "lock", "k", "--", "/no/such/command").Expect(t, "a command that is not there", exitNotStarted, "")
	n.Run(t, "", "lock", "k", "true").Expect(t, "a command without --", cli.ExitUsage, "")

	n.Run(t, "", "put", "k", "somebody else's").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "lock", "--timeout", "100ms", "k", "--", "true").Expect(t, "a lock that others hold", cli.ExitConditionFailed, "")
	n.Run(t, "", "get", "k").Expect(t, "the others' lock", cli.ExitOK, "somebody else's")
}

func TestLockPublishesValueToObservers(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	const value = "wéb%201:8080\nvalue=2" // --encoded applies only to KEY
	result := startLocked(t, n, `touch "$1"; for i in $(seq 6000); do sleep 0.01; done`, "--encoded", "--value", value)

	holder, err := client.New(n.Address).LockHolder(t.Context(), "k")
	if err != nil || string(holder.Value) != value {
		t.Errorf("got the holder's value %q and the error %v, want %q", holder.Value, err, value)
	}
	n.Run(t, "", "del", "k").Expect(t, "del", cli.ExitOK, "")
	<-result
}

func TestLockDoesNotRunCommandWithUnusableValue(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "lock", "--value", "", "k", "--", "echo", "ran").Expect(t, "an empty value", cli.ExitUsage, "")
	n.Run(t, "", "lock", "--value", strings.Repeat("v", 100<<10), "k", "--", "echo", "ran").Expect(t, "a value of 100 KiB", cli.ExitError, "")
}

// For a cron job, exit status 4 means that another machine runs the job. That is not true if no node responds.
func TestLockDistinguishesUnreachableFromHeld(t *testing.T) {
	hung, err := net.Listen("tcp", "localhost:0") // accepts connections and never responds
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	for what, address := range map[string]string{"no node runs": harness.DeadAddress(t), "the node hangs": hung.Addr().String()} {
		n := dht.At(address)
		got := n.Run(t, "", "lock", "--timeout", "100ms", "k", "--", "true")
		got.Expect(t, what, exitUnavailable, "")
		if !strings.Contains(got.Stderr, `cannot read the lock "k"`) {
			t.Errorf("%s: it printed %q", what, got.Stderr)
		}
	}
}

func TestLockReportsWhyItWaits(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "k", "somebody else's").Expect(t, "put", cli.ExitOK, "")
	for address, want := range map[string]string{n.Address: "which another client holds\n", harness.DeadAddress(t): "cannot request the lock"} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var shown clitest.Buffer
		p := &cli.Program{Commands: dht, Stdout: &shown, Stderr: &term.Writer{To: &shown}, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + address})}
		ended := make(chan int)
		go func() { ended <- p.Run(ctx, []string{"lock", "k", "--", "true"}) }()
		for !strings.Contains(shown.String(), want) && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		cancel()
		if status := <-ended; status == cli.ExitOK || strings.Count(shown.String(), want) != 1 {
			t.Errorf("at %s: got exit status %d and %q, want an error and %q once", address, status, shown.String(), want)
		}
	}
}

// startLocked runs script under dht lock, and waits until it has created the file "$1". The channel gets the result.
func startLocked(t *testing.T, n *clitest.Node, script string, flags ...string) <-chan clitest.Result {
	t.Helper()
	file, result := filepath.Join(t.TempDir(), "runs"), make(chan clitest.Result, 1)
	go func() {
		result <- n.Run(t, "", slices.Concat([]string{"lock", "--ttl", "1s"}, flags, []string{"k", "--", "sh", "-c", script, "sh", file})...)
	}()
	awaitStart(t, file)
	return result
}

func awaitStart(t *testing.T, file string) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		if _, err := os.Stat(file); err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the command did not start")
		}
	}
}

// expectOutputAfterLoss runs script under a lock, which is lost once the script has created the file "$1".
//
// A job gets a fifteenth of the TTL to handle SIGTERM, so a busy machine needs a long TTL. The next renewal would then come
// too late for a test, so the loss is reported through the lock's context.
func expectOutputAfterLoss(t *testing.T, script, want string) {
	t.Helper()
	c := client.New(dht.StartNode(t, nil, "--name", "peer1").Address)
	defer c.Close()
	ctx, lose := context.WithCancelCause(t.Context())
	defer lose(nil)
	lock, err := c.Lock(ctx, "k", time.Hour)
	harness.Must(t, err)

	var output clitest.Buffer
	file, result := filepath.Join(t.TempDir(), "runs"), make(chan error, 1)
	go func() {
		held := heldLock{Lock: lock, client: c, key: "k", ttl: time.Hour}
		result <- runLocked(&cli.Program{Stdout: &output, Stderr: io.Discard}, held, []string{"sh", "-c", script, "sh", file})
	}()
	awaitStart(t, file)
	lose(client.ErrLockLost)

	if err := <-result; !errors.Is(err, client.ErrLockLost) || output.String() != want {
		t.Errorf("got the error %v and the output %q, want a lost lock and %q", err, output.String(), want)
	}
}

func TestLockLossTerminatesCommand(t *testing.T) {
	t.Parallel()
	expectOutputAfterLoss(t, `trap 'echo signalled; exit 0' TERM; touch "$1"; for i in $(seq 600); do sleep 0.1; done`, "signalled\n")
}

func TestLockForwardsSignals(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	result := startLocked(t, n, `trap 'echo signalled; exit 3' USR1; touch "$1"; for i in $(seq 600); do sleep 0.1; done`)
	if err := syscall.Kill(os.Getpid(), syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	(<-result).Expect(t, "a command that got SIGUSR1", 3, "signalled\n")
}

// childScript runs a child as scripts do, without exec. The child writes "$1" when it starts, and says when it ends.
const childScript = `sh -c 'trap "echo child stopped; exit" TERM; touch "$1"; for i in $(seq 600); do sleep 0.1; done' sh "$1" 2>/dev/null; true`

func TestLockStopsChildrenOfCommand(t *testing.T) {
	t.Parallel()
	expectOutputAfterLoss(t, childScript, "child stopped\n")
}

// The lock expires a tenth of its TTL after the client has reported it as lost.
func TestLockLossKillsCommandThatIsSlowToStop(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1")
	result := startLocked(t, n, `trap 'sleep 4; echo still running' TERM; touch "$1"; for i in $(seq 600); do sleep 0.1; done`)
	n.Run(t, "", "del", "k").Expect(t, "del", cli.ExitOK, "")
	got := <-result
	got.Expect(t, "the command whose lock was lost", cli.ExitError, "")
	if !strings.Contains(got.Stderr, "the lock is lost") {
		t.Errorf("it printed %q", got.Stderr)
	}
}

func TestLockCommandDetectsHeldLockWithWriteOnlyToken(t *testing.T) {
	token := dht.Run(t, "", nil, "token", "job", "write:")
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte(token.Stdout), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_TOKEN", token.Stderr)
	n := dht.StartNode(t, nil, "--name", "peer1", "--tokens", tokens)
	n.Run(t, "", "put", "k", "somebody else's", "--ttl", "1h").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "lock", "--timeout", "100ms", "k", "--", "true").Expect(t, "a lock that others hold", cli.ExitConditionFailed, "")
}

func TestLockWarnsWhenKeyHasNoTTL(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "k", "a value").Expect(t, "put", cli.ExitOK, "")
	n.RunUntil(t, `the key "k" has no TTL, so it never expires`, "lock", "k", "--", "true")
}
