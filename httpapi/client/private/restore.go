package private

import "context"

// OtherExpiry is the Detail of a restore's result for a key that has the saved version but a different expiry, because
// the key was renewed.
const OtherExpiry = "the key keeps its expiry, which is not that in the backup"

// LateHarm is the harm that a restore's write could do if it arrived after the restore has ended. Higher values are
// worse.
type LateHarm int

const (
	Harmless   LateHarm = iota
	Resurrects          // it brings back a key that has been deleted since
	Overwrites          // it undoes any later write of its key
)

// RestoreObserver receives events that do not appear in a restore's results. Its methods are called concurrently, and
// often.
type RestoreObserver interface {
	// Abandoned reports a write that was sent to the node at address, and whose outcome is unknown.
	Abandoned(address string, harm LateHarm)
	// AwaitsSpace reports a write that will be retried, because the cluster is full.
	AwaitsSpace(cause error)
}

type observerKey struct{}

// WithRestoreObserver returns a context whose restores report to o.
func WithRestoreObserver(ctx context.Context, o RestoreObserver) context.Context {
	return context.WithValue(ctx, observerKey{}, o)
}

// RestoreObserverOf returns the observer of a context, or nil.
func RestoreObserverOf(ctx context.Context) RestoreObserver {
	o, _ := ctx.Value(observerKey{}).(RestoreObserver)
	return o
}
