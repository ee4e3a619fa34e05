package node

import (
	"bytes"
	"context"
	"errors"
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

func TestFailedNodeExitsEvenIfShutdownHangs(t *testing.T) {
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
				err := WaitAndClose(ctx, n, time.Hour, func() { stdout.WriteString("stops\n") })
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
