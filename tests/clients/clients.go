// Package clients provides workloads that use the store as applications do, each with its checker.
//
// Two workloads run under faults against both real processes (tests/chaos) and simulated nodes
// (cmd/internal/simulation). They record every operation in a lincheck.History, which the caller checks for
// linearizability.
//
//	locks.go  clients contend for a lock and update a resource that is guarded by its fencing token
//	waits.go  clients long-poll for keys that others change
//
// The other workloads run in the background of a test with real processes:
//
//	registers.go  clients read and write through the current members, and no request may fail
//	mixed.go      adds listings, batches, watches and a lock to the register workload
//	pinned.go     clients keep using their node while it is down
//	bank.go       transactions move money, and every snapshot must have the same total
//	writers.go    clients write increasing numbers, and no acknowledged number may be lost
//	folders.go    clients replace keys in folders, and every listing must be exact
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
