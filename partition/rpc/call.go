// Package rpc has the requests that nodes send to the primaries of keys and partitions, and their encoding.
// Each kind of request is a type, such as Read. It holds the question first, and later also the answer.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It does not know who asks (package router) or who answers (package host).
package rpc

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Call is a request. It is implemented by a pointer to each type that newCall has a letter for.
type Call interface {
	// Lane returns the lane on which the Call travels. waits: the answer may take minutes, so the Call does
	// not count for the limit on open requests.
	Lane() (lane partition.Lane, longPoll bool)
	// request and answer encode or decode the two messages: the question to the other node, and its answer.
	// An answer is decoded into the Call that asked.
	request(c *wire.Coder)
	response(c *wire.Coder)
	// opcode is the first byte of the question.
	opcode() byte
}

// Caller says for whom a Call is carried out.
type Caller struct {
	Client context.Context // ends when the client does not wait for the answer any more
	Begun  time.Time       // when the client asked
}

// NewCaller returns the Caller of a request that begins now.
func NewCaller(client context.Context) Caller { return Caller{Client: client, Begun: time.Now()} }

// Within returns a context for one wait or call. It ends that long after the client asked. A request has no
// such context from the start, because most reads on the primary wait for nothing, and a context with a timer
// would be a tenth of their cost.
func (c Caller) Within(timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithDeadline(c.Client, c.Begun.Add(timeout))
}

// newCall returns the empty Call whose question begins with that letter; nil: there is none.
// Knows every kind of request.
func newCall(opcode byte) Call {
	switch opcode {
	case 'r':
		return new(Read)
	case 'w':
		return new(Write)
	case 'a':
		return new(Await)
	case 'l':
		return new(List)
	case 'c':
		return new(Count)
	case 'b':
		return new(Batch)
	case 's':
		return new(SnapshotPage)
	case 'p':
		return new(Poll)
	case 'q':
		return new(Quiet)
	}
	return nil
}

// minBulkBytes is the size in bytes from which a question or answer travels on the Bulk lane, where it delays no
// small ones.
const minBulkBytes = 256 << 10

// laneFor returns the lane for questions and answers of that size.
func laneFor(bytes int) partition.Lane {
	if bytes >= minBulkBytes {
		return partition.Bulk
	}
	return partition.Small
}
