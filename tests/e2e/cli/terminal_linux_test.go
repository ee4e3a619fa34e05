//go:build e2e

package cli_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// typeUntil types keys, and waits until the screen has the text want.
func (s *shellSession) typeUntil(keys, want string) {
	s.t.Helper()
	_, err := s.keyboard.WriteString(keys)
	must(s.t, err)
	harness.Await(s.t, time.Minute, "the screen has "+want, func() error {
		if !strings.Contains(s.screen.String(), want) {
			return fmt.Errorf("got %s", s.screen)
		}
		return nil
	})
}

func TestCLITopQuitsOnKeypressAndRestoresTerminal(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	for _, key := range []string{"q", "\x03"} {
		s := startSession(t, "bash", n)
		s.typeUntil(`modes=$(stty -g); dht top && test "$modes" = "$(stty -g)"; show $?`+"\n", "READS/S")
		status := s.words(key)
		if status != "<0>" {
			t.Errorf("after %q: got the exit status %s, and %s", key, status, s.screen)
		}
	}
}

// Prompting for confirmation would suspend a background job.
func TestCLIPromptsOnlyInForeground(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	s := startSession(t, "bash", n)
	s.words("dht config replicas 2 & wait $!; show $?\n")
	s.typeUntil("dht config replicas 1; show $?\n", "from 2 to 1")
	s.words("no\n")
	harness.ExpectOutput(t, n, "2\n", "config", "replicas")
}

func TestCLIPromptAbortsOnFirstInterrupt(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Put("users/7", "Ada"))
	s := startSession(t, "bash", n)
	s.typeUntil("dht del --prefix users/ >log; show $?\n", "Type yes to continue") // the question must not go into the file
	if status := s.words("\x03"); status != "<1>" {
		t.Errorf("got the exit status %s, and %s", status, s.screen)
	}
	harness.ExpectOutput(t, n, "Ada", "get", "users/7")
}

// Once dht exits, its lock is released or expires, so none of its child processes may keep running.
func TestCLILockLeavesNothingRunning(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	// The job signals dht, whose process ID it gets, and then reports the first SIGTERM. Linux may send one for each thread of
	// a killed dht. The job ends by itself after a minute.
	const job = `trap 'trap "" TERM; echo stopped; exit' TERM; kill -$1 $2; for i in $(seq 600); do sleep 0.1; done`
	for signal, command := range map[string]string{
		"TERM": `sh -c "$0" job TERM $PPID; true`, // a script's child
		"KILL": `exec sh -c "$0" job KILL $PPID`,
	} {
		r := harness.Shell(t, `"$0" lock --addr "$1" "$2" -- sh -c "$3" "$4" | cat`, n.Address(), signal, command, job)
		if r.Stdout != "stopped\n" {
			t.Errorf("after SIG%s: got %+v", signal, r)
		}
	}
}
