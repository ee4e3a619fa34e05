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

// changeLock lets one join or leave at a time change the node's membership.
type changeLock struct {
	token chan struct{} // is in it while a change is under way
	ctx   context.Context
	wg    *sync.WaitGroup
	// quorumErr returns why the cluster can decide nothing; nil if it can.
	quorumErr     func() error
	quorumChanged notify.Signal // lost may have a new result
}

// run runs f, a join or leave, once no other one is under way. f gets the context of the node, and the
// context of the client that has asked for the change. If the client hangs up, or the cluster loses its
// majority, change returns and f goes on by itself.
func (c *changeLock) run(client context.Context, f func(ctx, client context.Context) error) error {
	client, cancel := c.whileQuorum(client)
	defer cancel()
	if client.Err() != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(client))
	}
	return c.runWithoutQuorum(client, f)
}

// runWithoutQuorum does what change does, but does not look at the majority.
func (c *changeLock) runWithoutQuorum(client context.Context, f func(ctx, client context.Context) error) error {
	select {
	case c.token <- struct{}{}:
	case <-client.Done():
		return fmt.Errorf("%w: another join or leave is under way at this node: %w", partition.ErrUnavailable, context.Cause(client))
	case <-c.ctx.Done():
		return member.ErrClosed
	}
	done := make(chan error, 1)
	c.wg.Go(func() {
		defer c.unlock()
		err := f(partition.ForClient(c.ctx, partition.ClientOf(client)), client)
		if c.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, member.ErrClosed)) {
			err = fmt.Errorf("%w: the node is stopping; the join or leave resumes at its next start", partition.ErrUnknown)
		}
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-client.Done():
	}
	select {
	case err := <-done: // f has given up, too
		return err
	case <-time.After(rollbackTimeout):
		return fmt.Errorf("%w: the join or leave continues in the background: %w", partition.ErrUnknown, context.Cause(client))
	}
}

// rollbackTimeout is how long a join or leave may take to undo what it has begun. After that, the client is told
// that it goes on.
const rollbackTimeout = time.Second

func (c *changeLock) lock()        { c.token <- struct{}{} }
func (c *changeLock) unlock()      { <-c.token }
func (c *changeLock) isHeld() bool { return len(c.token) > 0 }

// whileQuorum returns a context that ends with ctx, and also when the node's cluster has lost its majority.
// Its cause is then what users are told. With ctx alone, a caller could wait for a decision for ever.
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
