package member

import "context"

// WhileMember returns a context that ends with ctx, and also when the membership is over or closes. Its cause
// is then ErrRemoved, ErrRecovered or ErrClosed. With ctx alone, a caller could wait for a cluster for ever.
func (mb *Member) WhileMember(ctx context.Context) (context.Context, context.CancelFunc) {
	return WhileAll(ctx, mb.ended, mb.ctx)
}

// WhileAll returns a context that ends with ctx, and also when one of the others does, and has its cause.
func WhileAll(ctx context.Context, others ...context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	var stops []func() bool
	for _, other := range others {
		stops = append(stops, context.AfterFunc(other, func() { cancel(context.Cause(other)) }))
	}
	return ctx, func() {
		for _, stop := range stops {
			stop()
		}
		cancel(nil)
	}
}
