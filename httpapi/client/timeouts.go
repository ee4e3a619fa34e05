package client

import (
	"context"
	"errors"
	"io"
	"time"
)

const (
	// retryTimeout is the time without an answer of any node after which the caller gives up.
	retryTimeout = time.Minute
	// failoverBackoff is the pause between a failed request and the next node.
	failoverBackoff = 200 * time.Millisecond
	// idleTimeout is how long a node may send nothing in the middle of its answer. A node that hangs does
	// not close its connections.
	idleTimeout = 15 * time.Second
)

// retryInterval is how long to wait after a request that failed, or that was answered at once although it was to
// wait.
const retryInterval = time.Second

// sleep waits for d. It returns false if ctx ended before.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// idleTimer is a timer that ends a request when a node sends nothing.
type idleTimer struct {
	*time.Timer
	cancel context.CancelCauseFunc
}

var errIdle = errors.New("the node does not respond")

// withIdleTimeout returns a context that ends after d, unless the timer is reset before.
func withIdleTimeout(ctx context.Context, d time.Duration) (context.Context, idleTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, idleTimer{time.AfterFunc(d, func() { cancel(errIdle) }), cancel}
}

func (s idleTimer) stop() {
	s.Stop()
	s.cancel(nil)
}

// idleReader is the body of an answer. Each piece of it gives the node more time for the next one.
type idleReader struct {
	io.Reader
	timer   idleTimer
	timeout time.Duration
}

func (a idleReader) Read(p []byte) (int, error) {
	n, err := a.Reader.Read(p)
	a.timer.Reset(a.timeout)
	return n, err
}
