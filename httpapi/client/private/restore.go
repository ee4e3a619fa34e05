package private

import (
	"context"
	"errors"
)

// OtherExpiry is the Detail of a restore's result for a key that has the saved version but a different expiry, because
// the key was renewed.
const OtherExpiry = "the key keeps its expiry, which is not that in the backup"

// ErrLateWrites ends a restore that has a result for every key, but has abandoned writes that had no deadline.
var ErrLateWrites = errors.New("the restore has finished, but a node has not confirmed some writes. " +
	"If it is frozen or cut off, it may apply them later, and bring back old values or deleted keys")

type fullKey struct{}

// OnFull returns a context whose restores call report for each write that will be retried because the cluster is full.
// report is called concurrently, and often.
func OnFull(ctx context.Context, report func(cause error)) context.Context {
	return context.WithValue(ctx, fullKey{}, report)
}

// ReportFull calls the function that was passed to OnFull, if any.
func ReportFull(ctx context.Context, cause error) {
	if report, ok := ctx.Value(fullKey{}).(func(error)); ok {
		report(cause)
	}
}
