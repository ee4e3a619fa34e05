package httpapi

import (
	"context"

	"pipelinedht/partition/txn"
)

// A request that has waited through a long pause of the node must not be executed if it has an idempotency key: see
// txn.Arrival. The server cannot tell when the bytes in a socket arrived, and after the pause of a virtual machine TCP
// may deliver them minutes later. So a request counts as being as old as its connection, and a connection from before a
// pause is closed after its next response.

// Pauses tells when the node was paused for long.
type Pauses interface {
	// Epoch returns the generation, a number that changes with each long pause. It is called for every request.
	Epoch() uint64
	// IsCurrent reports whether what has arrived in a generation cannot have waited through a long pause.
	IsCurrent(generation uint64) bool
}

// arrival is the txn.Arrival of all requests of one connection.
type arrival struct {
	pauses     Pauses
	generation uint64
}

func (a *arrival) IsStale() bool { return !a.pauses.IsCurrent(a.generation) }

// withArrival returns the context for a connection that has just been accepted.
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
