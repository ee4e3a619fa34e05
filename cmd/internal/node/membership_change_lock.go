package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/notify"
)

// changeLock serializes the changes of membership: joins, leaves and recoveries. A change runs in a goroutine of
// its own, because it must not stop halfway when its client disconnects.
type changeLock struct {
	token chan struct{} // full while the lock is held
	ctx   context.Context
	wg    *sync.WaitGroup
	// quorumErr returns nil unless the cluster has lost its quorum.
	quorumErr     func() error
	quorumChanged notify.Signal // fires when quorumErr may have a new result
	// fencedErr returns an error if the node is fenced because its partition map diverged. That rules out every change.
	fencedErr func() error
	// resumes reports whether the running change is stored, so that it would resume after a restart.
	resumes func() bool
}

// run runs the change f under the lock. f gets the node's context and the client's. If the client disconnects, or
// the cluster loses its quorum, run returns and f continues in the background.
func (c *changeLock) run(client context.Context, f func(ctx, client context.Context) error) error {
	client, cancel := c.whileQuorum(client)
	defer cancel()
	if client.Err() != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(client))
	}
	return c.runWithoutQuorum(client, f)
}

// runWithoutQuorum is like run, but ignores quorum loss.
func (c *changeLock) runWithoutQuorum(client context.Context, f func(ctx, client context.Context) error) error {
	select {
	case c.token <- struct{}{}:
	case <-client.Done():
		return fmt.Errorf("%w: another join or leave is under way at this node, and this request stopped waiting for it: %w",
			partition.ErrUnavailable, context.Cause(client))
	case <-c.ctx.Done():
		return member.ErrClosed
	}

	if err := c.fencedErr(); err != nil {
		c.unlock()
		return err
	}

	done := make(chan error, 1)
	c.wg.Go(func() {
		defer c.unlock()
		err := f(partition.ForClient(c.ctx, partition.ClientOf(client)), client)
		if c.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, member.ErrClosed)) {
			err = c.interruptedErr()
		}
		done <- err
	})

	select {
	case err := <-done:
		return err
	case <-client.Done():
	}

	// The client's context is done. Wait briefly, in case f stops too and returns a definite result.
	select {
	case err := <-done:
		return err
	case <-time.After(rollbackTimeout):
		return fmt.Errorf("%w: this request stopped waiting (%w), but the join or leave continues in the background",
			partition.ErrUnknown, context.Cause(client))
	}
}

// interruptedErr returns the error of a change that the node's shutdown has interrupted.
func (c *changeLock) interruptedErr() error {
	if c.resumes() {
		return fmt.Errorf("%w: the node is stopping; the join or leave resumes at its next start", partition.ErrUnknown)
	}
	return fmt.Errorf("%w: the node is stopping, and will not resume the join or leave; after its next start, check dht status, "+
		"and repeat the command if necessary", partition.ErrUnknown)
}

// rollbackTimeout is how long a cancelled change may take to roll back. After that, the client is told that the
// change continues in the background.
const rollbackTimeout = time.Second

func (c *changeLock) lock()        { c.token <- struct{}{} }
func (c *changeLock) unlock()      { <-c.token }
func (c *changeLock) isHeld() bool { return len(c.token) > 0 }

// whileQuorum returns a child of ctx that is also cancelled on quorum loss, with a cause that is written for users.
// Without it, a caller could wait for Raft forever.
func (c *changeLock) whileQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed := c.quorumChanged.Next()
	if err := c.quorumErr(); err != nil {
		cancel(err)
		return ctx, func() {}
	}

	c.wg.Go(func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}

			changed = c.quorumChanged.Next()
			if err := c.quorumErr(); err != nil {
				cancel(err)
			}
		}
	})
	return ctx, func() { cancel(nil) }
}
