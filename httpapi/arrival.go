package httpapi

import (
	"context"

	"pipelinedht/partition/txn"
)

// A request with an idempotency key must not be executed if it waited through a long pause of the node; txn.Arrival
// explains why. The server cannot tell how old the bytes in a socket are, and after a virtual machine resumes, TCP may
// deliver them minutes later. Each request is therefore treated as being as old as its connection, and a connection
// that predates a pause is closed after its next response.

// Pauses detects long pauses of the node, such as a suspended virtual machine.
type Pauses interface {
	// Epoch returns the pause generation, a number that changes with each long pause. It is called for every request.
	Epoch() uint64
	// IsCurrent reports whether a request that arrived in the given generation is certain not to have waited through a
	// long pause.
	IsCurrent(generation uint64) bool
}

// arrival records the pause generation (Pauses.Epoch) in which a connection was accepted, to detect requests that may
// have waited through a long pause of the node. It implements txn.Arrival.
type arrival struct {
	pauses     Pauses
	generation uint64
}

func (a *arrival) IsStale() bool { return !a.pauses.IsCurrent(a.generation) }

// withArrival records the current Pauses.Epoch in the context of a new connection, so that its requests can detect a
// later pause of the node.
func (s *Server) withArrival(ctx context.Context) context.Context {
	if s.pauses == nil {
		return ctx
	}
	return txn.WithArrival(ctx, &arrival{s.pauses, s.pauses.Epoch()})
}

// predatesPause reports whether a request's connection was accepted before a long pause, or just after it.
func predatesPause(ctx context.Context) bool {
	a, ok := txn.ArrivalOf(ctx).(*arrival)
	return ok && a.generation != a.pauses.Epoch()
}
