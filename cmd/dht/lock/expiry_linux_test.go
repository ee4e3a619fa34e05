package lock

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/pipenet"
)

// These tests supervise a real process in simulated time.

const testTTL = 30 * time.Second

// acquireUnrenewable acquires a lock from a node that then stops responding, so that the lock expires testTTL later.
func acquireUnrenewable(t *testing.T) heldLock {
	t.Helper()
	var isGranted atomic.Bool
	listener := pipenet.NewListener()
	node := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has gone
		if isGranted.Load() {
			<-r.Context().Done()
		}
		w.Header().Set("DHT-Cluster", "0123456789abcdef")
		w.Header().Set("ETag", `"7"`)
	})}
	go node.Serve(listener)
	t.Cleanup(func() { node.Close() })

	c := client.New("node:1")
	c.DisableMerging = true
	private.Of(c).DialWith(func(context.Context, string, string) (net.Conn, error) { return listener.Connect(), nil })
	t.Cleanup(func() { c.Close() })
	lock, err := c.Lock(t.Context(), "k", testTTL)
	harness.Must(t, err)
	isGranted.Store(true)
	return heldLock{Lock: lock, client: c, key: "k", ttl: testTTL}
}

// expectKilledBeforeExpiry supervises a process that ignores SIGTERM while its lock is lost. It calls beforeLoss shortly before
// the client reports the loss.
func expectKilledBeforeExpiry(t *testing.T, beforeLoss func(s *supervisor, exited chan<- error)) {
	cmd := exec.Command("sh", "-c", "trap '' TERM; echo; exec sleep 60")
	output, err := cmd.StdoutPipe()
	harness.Must(t, err)
	j, isRunning := startObserved(t, cmd)
	_, err = output.Read(make([]byte, 1))
	harness.Must(t, err)

	synctest.Test(t, func(t *testing.T) {
		expiry := time.Now().Add(testTTL)
		s := newSupervisor(acquireUnrenewable(t))
		s.job = j
		exited, ended := make(chan error, 2), make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = s.run(cmd, exited, nil) // it returns what it gets from exited
		}()

		time.Sleep(testTTL - testTTL/10 - time.Second/2)
		beforeLoss(s, exited)
		<-s.held.Context().Done()
		time.Sleep(time.Second)
		if !isRunning() {
			t.Error("the job was killed without time to clean up")
		}

		time.Sleep(time.Until(expiry))
		if isRunning() {
			t.Error("the job is still running when its lock expires")
		}
		exited <- nil
		<-ended
	})
}

func TestJobIsKilledBeforeLockExpires(t *testing.T) {
	expectKilledBeforeExpiry(t, func(*supervisor, chan<- error) {})
}

// The command has died from Ctrl-\, and its child would have until after the lock's expiry to clean up.
func TestWaitForCleanupEndsWhenLockIsLost(t *testing.T) {
	expectKilledBeforeExpiry(t, func(s *supervisor, exited chan<- error) {
		s.received[syscall.SIGQUIT] = arrival{at: time.Now(), fromKeyboard: true}
		exited <- nil
	})
}

func TestLeftoverWorkerIsStoppedAfterKillDelayOnlyIfCommandHasFailed(t *testing.T) {
	for status, wantStopped := range []int{0, 1} {
		cmd := exec.Command("sh", "-c", fmt.Sprintf(`sleep 60 & until grep -q '(sleep) S' /proc/$!/stat; do :; done; exit %d`, status))
		j, isRunning := startObserved(t, cmd)
		exitErr := cmd.Wait()

		synctest.Test(t, func(t *testing.T) {
			s := newSupervisor(acquireUnrenewable(t))
			s.job = j
			exited, stopped := make(chan error, 1), make(chan int, 1)
			exited <- exitErr
			go func() {
				n, _ := s.run(cmd, exited, nil) // it returns exitErr
				stopped <- n
			}()

			time.Sleep(killDelay)
			if !isRunning() {
				t.Errorf("exit status %d: the worker was stopped without time to finish", status)
			}
			if got := <-stopped; got != wantStopped || isRunning() != (wantStopped == 0) {
				t.Errorf("exit status %d: stopped %d processes, want %d; the worker is running: %t", status, got, wantStopped, isRunning())
			}
			time.Sleep(testTTL) // until the lock's goroutines have ended
		})
	}
}
