package lock

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// threadsVariable turns the test binary into a process whose main thread has exited, as after pthread_exit. Its value is the
// number of that process in a processTree.
const threadsVariable = "DHTTEST_THREADS"

// Only init is sure to run on the main thread.
func init() {
	number := os.Getenv(threadsVariable)
	if number == "" {
		return
	}

	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	time.AfterFunc(time.Minute, func() { os.Exit(1) })
	go func() {
		for stat := []byte(nil); !bytes.Contains(stat, []byte(") Z ")); time.Sleep(time.Millisecond) {
			stat, _ = os.ReadFile("/proc/self/stat")
		}
		_ = os.WriteFile("ready."+number, nil, 0o600) // the test misses these files if that fails
		<-terminated
		_ = os.WriteFile("cleaned."+number, nil, 0o600)
		os.Exit(0)
	}()
	syscall.Syscall(syscall.SYS_EXIT, 0, 0, 0)
}

// processTree is a random job, as scripts in a directory. Process number n creates these files:
//
//	ready.n     when it has set up its handling of SIGTERM
//	resumed.n   if it is a wrapper, when it runs again after the job's suspension and its own
//	cleaned.n   if it handles SIGTERM, at the end of its cleanup
//	step.n      if it does not, and has gone on to its next step
type processTree struct {
	t        *testing.T
	rng      *rand.Rand
	dir      string
	scripts  []string
	handlers int

	// hasWrappers replaces the shells with job control, which would go on if a wrapper below them suspended itself.
	hasWrappers bool
	wrappers    int
}

// add adds a process with descendants down to the given depth, and returns the command that runs it.
func (tree *processTree) add(depth int) string {
	number := len(tree.scripts)
	tree.scripts = append(tree.scripts, "")
	child := func() string {
		if depth == 0 {
			return "sleep 60"
		}
		return tree.add(depth - 1)
	}

	const ready, step = ": >ready.$N; ", "; : >step.$N"
	shell, script := "sh", ""
	switch tree.rng.IntN(10) {
	case 0, 1:
		script = ready + child() + step
	case 2:
		script = ready + child() + " & " + child() + " & " + child() + " & wait" + step
	case 3: // the reader is no descendant of the writer
		script = ready + child() + " | { read line" + step + "; }"
	case 4: // the child loses its parent
		script = "(" + child() + " &); " + ready + child() + step
	case 5:
		if !tree.hasWrappers { // the child has its own process group, and the shell goes on if the child is suspended
			shell, script = "bash", "set -m; "+ready+child()+step
			break
		}
		// Like su, runuser and script, this suspends itself after it was resumed, here also in its cleanup.
		tree.handlers++
		tree.wrappers++
		script = child() + " & sleep 60 & trap 'kill -STOP $$; : >cleaned.$N; exit' TERM; " +
			"trap 'trap - CONT; kill -STOP $$; : >resumed.$N' CONT; " + ready + "until wait; do :; done"
	case 6, 7:
		tree.handlers++
		script = child() + " & sleep 60 & trap 'sleep 0.05 && : >cleaned.$N; exit' TERM; " + ready + "wait"
	case 8:
		script = child() + " & trap '' TERM; " + ready + "sleep 60" + step
	case 9:
		tree.handlers++
		script = fmt.Sprintf(`%s=$N exec "$TEST_BINARY"`, threadsVariable)
	}

	tree.scripts[number] = fmt.Sprintf("N=%d; %s", number, script)
	harness.Must(tree.t, os.WriteFile(filepath.Join(tree.dir, fmt.Sprint(number)), []byte(tree.scripts[number]), 0o600))
	return fmt.Sprintf("%s ./%d", shell, number)
}

func (tree *processTree) files(kind string) []string {
	names, _ := filepath.Glob(filepath.Join(tree.dir, kind+".*")) // the pattern is valid
	return names
}

func (tree *processTree) await(kind string, want int) error {
	return harness.PollEvery(5*time.Millisecond, 20*time.Second, func() error {
		if got := tree.files(kind); len(got) != want {
			return fmt.Errorf("got %q, want %d such files", got, want)
		}
		return nil
	})
}

// startObserved starts a job, and returns a function that reports whether any of its processes is running. That does not
// rely on job.scan: every process inherits the writing end of a pipe.
func startObserved(t *testing.T, cmd *exec.Cmd) (_ *job, isRunning func() bool) {
	t.Helper()
	var ends [2]int
	harness.Must(t, syscall.Pipe2(ends[:], syscall.O_CLOEXEC|syscall.O_NONBLOCK))
	writer := os.NewFile(uintptr(ends[1]), "pipe")
	defer writer.Close()

	cmd.ExtraFiles = []*os.File{writer}
	j, err := startJob(cmd)
	harness.Must(t, err)
	t.Cleanup(func() {
		j.stop(t.Context()) // that context is done, so this kills at once
		_ = cmd.Wait()      // it was killed
		syscall.Close(ends[0])
	})
	return j, func() bool {
		_, err := syscall.Read(ends[0], make([]byte, 1))
		return err == syscall.EAGAIN
	}
}

func TestStoppedJobStartsNoStepButCleansUpAndEnds(t *testing.T) {
	harness.Need(t, "bash")
	self, err := os.Executable()
	harness.Must(t, err)
	seed := soak.Seed(t)

	for round := range soak.Size(uint64(13), 133) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			tree := &processTree{t: t, rng: harness.Rand(seed, round), dir: t.TempDir(), hasWrappers: round%4 == 3}
			cmd := exec.Command("sh", "-c", tree.add(3)+" & "+tree.add(3)+" & "+tree.add(1)+"; : >step.job")
			cmd.Dir, cmd.Env = tree.dir, append(os.Environ(), "TEST_BINARY="+self)
			j, isRunning := startObserved(t, cmd)
			harness.Must(t, tree.await("ready", len(tree.scripts)))

			if tree.hasWrappers { // Ctrl-Z and fg
				j.scan()
				j.freeze(t.Context())
				j.thaw()
				for j.scan(); !j.resumeSuspended(); j.scan() {
					time.Sleep(time.Millisecond)
				}
				harness.Must(t, tree.await("resumed", tree.wrappers))
			}

			// The lock expires as soon as the last cleanup has finished.
			expiring, expire := context.WithCancel(t.Context())
			cleaned := make(chan error, 1)
			go func() {
				cleaned <- tree.await("cleaned", tree.handlers)
				expire()
			}()
			j.stop(expiring)

			if isRunning() {
				t.Error("a process of the job is still running")
			}
			if err := <-cleaned; err != nil {
				t.Errorf("a process that handles SIGTERM has not finished its cleanup: %v", err)
			}
			if steps := tree.files("step"); len(steps) > 0 {
				t.Errorf("scripts have gone on to their next step: %q", steps)
			}
			if t.Failed() {
				t.Logf("the scripts:\n%s", strings.Join(tree.scripts, "\n"))
			}
		})
	}
}

// A shell reaps its child while it runs a trap.
func TestWrapperIsResumedIfItSuspendsItselfAfterItsChildHasExited(t *testing.T) {
	tree := &processTree{t: t, dir: t.TempDir()}
	cmd := exec.Command("sh", "-c", `sleep 60 & child=$!
		trap 'trap - CONT; kill $child; wait; : >reaped.0; until [ -e late ]; do :; done; kill -STOP $$; : >resumed.0' CONT
		: >ready.0; until wait; do :; done`)
	cmd.Dir = tree.dir
	j, _ := startObserved(t, cmd)
	harness.Must(t, tree.await("ready", 1))
	j.scan()
	j.freeze(t.Context())
	j.thaw()
	harness.Must(t, tree.await("reaped", 1))

	if j.scan(); j.resumeSuspended() {
		t.Fatal("the job counts as settled while its wrapper runs")
	}
	harness.Must(t, os.WriteFile(filepath.Join(tree.dir, "late"), nil, 0o600))
	for j.scan(); !j.resumeSuspended(); j.scan() {
		time.Sleep(time.Millisecond)
	}
	harness.Must(t, tree.await("resumed", 1))
}

// If a process group loses its parent while a member is suspended, the kernel sends SIGHUP to the whole group. That would
// end the cleanup of a member that is no longer a descendant of that parent.
func TestOrphanInOwnProcessGroupFinishesItsCleanup(t *testing.T) {
	harness.Need(t, "bash")
	tree := &processTree{t: t, dir: t.TempDir()}
	for name, script := range map[string]string{
		"outer":  "for i in $(seq 30); do sleep 60 & done; bash ./group; :",
		"group":  "set -m; sh ./leader; :",
		"leader": "(sh ./orphan &); : >ready.leader; sleep 60; :",
		"orphan": "sleep 60 & trap 'sleep 0.05 && : >cleaned.orphan; exit' TERM; : >ready.orphan; wait",
	} {
		harness.Must(t, os.WriteFile(filepath.Join(tree.dir, name), []byte(script), 0o600))
	}
	cmd := exec.Command("sh", "./outer")
	cmd.Dir = tree.dir
	j, _ := startObserved(t, cmd)
	harness.Must(t, tree.await("ready", 2))

	j.stop(t.Context())
	if len(tree.files("cleaned")) != 1 {
		t.Error("the orphan has not finished its cleanup")
	}
}
