package simulation

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/tests/harness"
)

// balancedClient returns a Go client of a load balancer, which hands each new connection to the node that pick names.
func (c *cluster) balancedClient(pick func() string) *client.Client {
	endpoint := c.net.listen(appAddress)
	app := client.New(balancer)
	private.Of(app).DialWith(func(ctx context.Context, _, _ string) (net.Conn, error) { return endpoint.dial(ctx, pick()+":1") })
	return app
}

// A slow load balancer may still send new clients to the node after it has finished draining.
func TestNewClientRetriesElsewhereIfItFirstReachesRetiredNode(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		c.leave("c")

		for name, call := range map[string]func(*client.Client) error{
			"add": func(app *client.Client) error {
				_, err := app.Increment(c.ctx, "k", 1, client.AddOptions{})
				return err
			},
			"backup": func(app *client.Client) error {
				_, err := app.Backup(c.ctx, io.Discard, nil)
				return err
			},
			"an operator's look at the ring": func(app *client.Client) error {
				_, err := app.Ring(c.ctx)
				return err
			},
		} {
			var dials atomic.Int32
			app := c.balancedClient(func() string {
				if dials.Add(1) <= 2 {
					return "c"
				}
				return "a"
			})

			if err := call(app); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			app.Close()
		}
	})
}

func TestLongPollsWatchesAndLocksSurviveWhenTheirNodeLeaves(t *testing.T) {
	withRetiringNodes(t, func(c *cluster, _ *machines) {
		var backend atomic.Value
		backend.Store("c")
		app := c.balancedClient(func() string { return backend.Load().(string) })
		defer app.Close()
		ctx, cancel := timeout(time.Minute)
		defer cancel()

		held, err := app.Lock(ctx, "lock", 3*time.Second)
		harness.Must(t, err)
		var waiters sync.WaitGroup
		var lockErr, waitErr, watchErr error
		waiters.Go(func() { _, lockErr = app.Lock(ctx, "lock", time.Minute) })
		waiters.Go(func() { _, waitErr = app.Wait(ctx, "k", 0) })
		waiters.Go(func() {
			for e, err := range app.Watch(ctx, client.Watching{Prefix: "k"}) {
				watchErr = err
				if e.Key == "k" {
					return
				}
			}
		})
		time.Sleep(time.Second)

		time.AfterFunc(4*time.Second, func() { backend.Store("a") })
		c.leave("c")
		time.Sleep(5 * time.Second)

		errIs(t, context.Cause(held.Context()), nil)
		errIs(t, held.Unlock(ctx), nil)
		_, err = app.Put(ctx, "k", nil, client.PutOptions{})
		errIs(t, err, nil)
		waiters.Wait()
		errIs(t, errors.Join(lockErr, waitErr, watchErr), nil)
	})
}
