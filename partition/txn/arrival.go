package txn

import (
	"context"
	"fmt"

	"pipelinedht/partition"
)

// Arrival stands for the time at which a request reached its node.
//
// A request's deadline runs from when its coordinator starts. If the node was paused before that, the client may long
// since have repeated the request elsewhere, and that receipt may have expired. Such a request must not be executed.
type Arrival interface {
	// IsStale reports whether the request may have waited through a long pause. The coordinator asks after it has taken
	// its deadline, so that every pause is covered by one or the other.
	IsStale() bool
}

// ErrStale refuses a request with an idempotency key whose Arrival is stale. It has no code of its own, so the Go client
// knows it by its first words.
var ErrStale = fmt.Errorf("%w: this node was paused, and the request may have waited too long to be recognized as a retry: "+
	"send it again with the same idempotency key", partition.ErrUnavailable)

type arrivalKey struct{}

// WithArrival returns a context for requests with that arrival.
func WithArrival(ctx context.Context, a Arrival) context.Context {
	return context.WithValue(ctx, arrivalKey{}, a)
}

// ArrivalOf returns what WithArrival has put into ctx, or nil.
func ArrivalOf(ctx context.Context) Arrival {
	a, _ := ctx.Value(arrivalKey{}).(Arrival)
	return a
}
