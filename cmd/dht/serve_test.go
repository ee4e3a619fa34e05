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

// hungNode is a node that cannot be closed: it hangs in a system call.
type hungNode struct {
	failed  chan struct{} // closed when it fails
	err     error
	release chan struct{} // closed to let Close return
}

func (n *hungNode) Done() <-chan struct{} { return n.failed }

func (n *hungNode) Wait() error {
	<-n.failed
	return n.err
}

func (n *hungNode) Close(context.Context) error {
	<-n.release
	return nil
}

func TestServeExitsAfterFailureIfCloseHangs(t *testing.T) {
	const never = time.Duration(1<<63 - 1)
	for _, tt := range []struct {
		name            string
		stopped, failed time.Duration // when it gets the signal, and when it fails
		want            time.Duration // when the process exits
		stdout          string
	}{
		{"while it serves", never, time.Minute, time.Minute + failedCloseTimeout, ""},
		{"while it stops", time.Minute, 2 * time.Minute, 2*time.Minute + failedCloseTimeout, "stops\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &hungNode{failed: make(chan struct{}), err: errors.New("the disk hangs"), release: make(chan struct{})}
				defer close(n.release)
				time.AfterFunc(tt.failed, func() { close(n.failed) })
				ctx, stop := context.WithTimeout(t.Context(), tt.stopped)
				defer stop()

				var stdout bytes.Buffer
				start := time.Now()
				err := waitAndClose(ctx, n, time.Hour, func() { stdout.WriteString("stops\n") })
				if took := time.Since(start); !errors.Is(err, n.err) || took != tt.want {
					t.Errorf("got error %v after %v, want %v after %v", err, took, n.err, tt.want)
				}
				if stdout.String() != tt.stdout {
					t.Errorf("printed %q, want %q", stdout.String(), tt.stdout)
				}
			})
		})
	}
}

func TestServeReportsDataLocationAndStopsCleanly(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1", "--cache-size", "1T", "--background-rate", "50MiB/s")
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
	n = startNode(t, nil, "--name", "peer1", "--data-dir", dir)
	if got := n.stdout.String(); !strings.Contains(got, "data in "+dir) {
		t.Errorf("first line: got %q, want the directory in it", got)
	}
	n.run(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	n.stop()
	n = startNode(t, nil, "--name", "peer1", "--data-dir", dir)
	awaitReady(t, n)
	n.run(t, "", "get", "k").expect(t, "get after a restart", exitOK, "v")
}
