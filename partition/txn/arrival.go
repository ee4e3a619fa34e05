package txn

import (
	"context"
	"fmt"

	"pipelinedht/partition"
)

// Arrival represents the time at which a request reached its node.
//
// A request's deadline starts only when its coordinator does. If the node was paused before that, the client may have
// retried elsewhere so long ago that the retry's receipt has expired. Executing the request could then apply it twice.
type Arrival interface {
	// IsStale reports whether the request may have waited through a long pause. The coordinator calls it after setting
	// the deadline, so that every pause is caught by either this check or the deadline.
	IsStale() bool
}

// ErrStale rejects a request that has an idempotency key and may have waited through a long pause of this node (see
// Arrival).
var ErrStale = fmt.Errorf("%w: this node was paused, and the request may have waited too long to be recognized as a retry: "+
	"send it again with the same idempotency key", partition.ErrUnavailable)

type arrivalKey struct{}

func WithArrival(ctx context.Context, a Arrival) context.Context {
	return context.WithValue(ctx, arrivalKey{}, a)
}

// ArrivalOf returns the Arrival stored in ctx, or nil if there is none.
func ArrivalOf(ctx context.Context) Arrival {
	a, _ := ctx.Value(arrivalKey{}).(Arrival)
	return a
}
