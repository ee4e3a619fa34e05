package node

import (
	"context"
	"errors"
	"time"
)

// DefaultShutdownTimeout is how long a stopping node may take to hand over and to finish its requests.
const DefaultShutdownTimeout = 30 * time.Second

// failedCloseTimeout bounds the close of a failed node. Its peers take its open connections as a sign of life, so
// they must end soon.
const failedCloseTimeout = 3 * time.Second

// runningNode is what WaitAndClose needs of a Node.
type runningNode interface {
	Done() <-chan struct{}
	Wait() error
	Close(ctx context.Context) error
}

// WaitAndClose waits until ctx is done or the node fails, and then closes the node. In the first case it calls
// stopping before. It returns when the node is closed, or failedCloseTimeout after a failure, with the cause of
// the failure.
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
