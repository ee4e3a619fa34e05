// Package clients has clients that do with the table what people do with it, and judge whether it works. The
// same ones use clusters of real processes (tests/chaos) and of simulated ones (cmd/internal/node), while
// nodes come, go and fail.
//
//	locks.go  clients take a lock and change something that it guards
//	waits.go  clients wait for keys that others change
//
// What they are told of single keys is in a lincheck.History, which is judged by itself.
package clients

import (
	"context"
	"math/rand/v2"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// Client is one of them. It belongs to one goroutine.
type Client struct {
	Rand *rand.Rand
	// Send has any node carry out in, has the history note what came of it, and pauses if that was nothing. It
	// may be called from any goroutine, but with this Client from its own only.
	Send func(ctx context.Context, c *Client, in lincheck.Input) (lincheck.Output, harness.Outcome)
}

// do is Ask for a client that does not hang up.
func (c *Client) do(in lincheck.Input) (lincheck.Output, harness.Outcome) {
	return c.Send(context.Background(), c, in)
}

// fork returns a client for another goroutine.
func (c *Client) fork() *Client {
	return &Client{Rand: rand.New(rand.NewPCG(c.Rand.Uint64(), 0)), Send: c.Send}
}

// randDuration returns a random time.
func (c *Client) randDuration(limit time.Duration) time.Duration {
	return time.Duration(c.Rand.Int64N(int64(limit)))
}

// sleep lets some time pass, or less if ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
