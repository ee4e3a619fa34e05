package member

import "context"

// WhileMember returns a child of ctx that is also cancelled when the membership ends or is closed, with the cause
// ErrRemoved, ErrRecovered, ErrFenced or ErrClosed. With ctx alone, a caller could wait forever for a cluster that the
// node is no longer in.
func (mb *Member) WhileMember(ctx context.Context) (context.Context, context.CancelFunc) {
	return MergeContexts(ctx, mb.ended, mb.ctx)
}

// MergeContexts returns a child of ctx that is also cancelled when one of the others is, with the same cause.
func MergeContexts(ctx context.Context, others ...context.Context) (context.Context, context.CancelFunc) {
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
