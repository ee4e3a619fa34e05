package node

import (
	"context"
	"errors"
	"time"
)

// DefaultShutdownTimeout is how long a stopping node may take to hand over and to finish its requests.
const DefaultShutdownTimeout = 30 * time.Second

// failedCloseTimeout limits how long a failed node may take to close. It is short because peers treat the node's open
// connections as a sign that it is alive.
const failedCloseTimeout = 3 * time.Second

// runningNode is the part of Node that WaitAndClose uses.
type runningNode interface {
	Done() <-chan struct{}
	Wait() error
	Close(ctx context.Context) error
}

// WaitAndClose waits until ctx is done or the node fails, and then closes the node. If ctx is done, it calls stopping
// first. If the node fails, WaitAndClose waits at most failedCloseTimeout for the close, and returns the cause of the
// failure.
func WaitAndClose(ctx context.Context, n runningNode, shutdownTimeout time.Duration, stopping func()) error {
	select {
	case <-ctx.Done():
		stopping()
	case <-n.Done():
		shutdownTimeout = min(shutdownTimeout, failedCloseTimeout)
	}

	closeCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- n.Close(closeCtx) }()
	select {
	case err := <-closed:
		return errors.Join(err, n.Wait())
	case <-n.Done():
	}

	// A failed node may hang in a system call on a stuck disk. Do not wait for that.
	select {
	case err := <-closed:
		return errors.Join(err, n.Wait())
	case <-time.After(failedCloseTimeout):
		return n.Wait()
	}
}
