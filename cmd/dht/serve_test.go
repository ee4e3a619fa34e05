package main

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stuck is a node that cannot be closed: it hangs in a system call.
type stuck struct {
	ended chan struct{} // closed when it fails
	why   error
	frees chan struct{} // closed when nothing hangs any more
}

func (s *stuck) Done() <-chan struct{} { return s.ended }

func (s *stuck) Wait() error {
	<-s.ended
	return s.why
}

func (s *stuck) Close(context.Context) error {
	<-s.frees
	return nil
}

func TestANodeThatHasFailedEndsTheProcessThoughItCannotBeClosed(t *testing.T) {
	const never = time.Duration(1<<63 - 1)
	for _, tt := range []struct {
		name            string
		stopped, failed time.Duration // when it is told to stop, and when it fails
		want            time.Duration // when the process ends
		stdout          string
	}{
		{"while it serves", never, time.Minute, time.Minute + failedTimeout, ""},
		{"while it stops", time.Minute, 2 * time.Minute, 2*time.Minute + failedTimeout, "stops\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &stuck{ended: make(chan struct{}), why: errors.New("the disk hangs"), frees: make(chan struct{})}
				defer close(n.frees)
				time.AfterFunc(tt.failed, func() { close(n.ended) })
				ctx, stop := context.WithTimeout(t.Context(), tt.stopped)
				defer stop()

				var stdout bytes.Buffer
				began := time.Now()
				err := waitAndClose(ctx, n, time.Hour, func() { stdout.WriteString("stops\n") })
				if took := time.Since(began); !errors.Is(err, n.why) || took != tt.want {
					t.Errorf("got error %v after %v, want %v after %v", err, took, n.why, tt.want)
				}
				if stdout.String() != tt.stdout {
					t.Errorf("printed %q, want %q", stdout.String(), tt.stdout)
				}
			})
		})
	}
}

func TestServeSaysWhereTheDataIsAndStopsCleanly(t *testing.T) {
	n := serve(t, nil, "--name", "peer1", "--cache-size", "1T", "--background-rate", "50MiB/s")
	if got := n.stdout.String(); !strings.Contains(got, "peer1 serves http://"+n.address+", in memory") {
		t.Errorf("first line: got %q, want it to say that all is in memory", got)
	}
	if status := n.stop(); status != exitOK {
		t.Errorf("stopped: got exit status %d, want %d", status, exitOK)
	}
	if got := n.stderr.String(); strings.Count(got, "--cache-size") != 1 || !strings.Contains(got, "no effect without --data-dir") {
		t.Errorf("the log has %q, want one warning about the cache", got)
	}

	dir := filepath.Join(t.TempDir(), "data")
	n = serve(t, nil, "--name", "peer1", "--data-dir", dir)
	if got := n.stdout.String(); !strings.Contains(got, "data in "+dir) {
		t.Errorf("first line: got %q, want the directory in it", got)
	}
	n.at(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	n.stop()
	n = serve(t, nil, "--name", "peer1", "--data-dir", dir)
	awaitReady(t, n)
	n.at(t, "", "get", "k").expect(t, "get after a restart", exitOK, "v")
}
