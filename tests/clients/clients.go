// Package clients has workloads that use the store as applications do, each with its checker.
//
// These run under faults against both real processes (tests/chaos) and simulated nodes (cmd/internal/simulation).
// Every operation also goes into a lincheck.History, which the caller checks for linearizability.
//
//	locks.go  clients contend for a lock and update a resource that is guarded by its fencing token
//	waits.go  clients long-poll for keys that others change
//
// These run in the background of a test with real processes:
//
//	registers.go  clients follow the members of a cluster, and no request may fail
//	mixed.go      the same with listings, batches, watches and a lock
//	pinned.go     clients stay with their node while it is killed
//	bank.go       transactions move money, and every snapshot must have the same total
//	writers.go    clients count up, and no acknowledged number may be lost
package clients

import (
	"context"
	"math/rand/v2"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// Client is one client of a workload. It belongs to one goroutine.
type Client struct {
	Rand *rand.Rand
	// Send executes the operation through any node, records it in the history, and backs off after a failure. It must
	// be safe for concurrent use by different clients.
	Send func(ctx context.Context, c *Client, in lincheck.Input) (lincheck.Output, harness.Outcome)
}

// do is Send without cancellation.
func (c *Client) do(in lincheck.Input) (lincheck.Output, harness.Outcome) {
	return c.Send(context.Background(), c, in)
}

// fork returns a client for another goroutine.
func (c *Client) fork() *Client {
	return &Client{Rand: rand.New(rand.NewPCG(c.Rand.Uint64(), 0)), Send: c.Send}
}

// randDuration returns a random duration in [0, limit).
func (c *Client) randDuration(limit time.Duration) time.Duration {
	return time.Duration(c.Rand.Int64N(int64(limit)))
}
