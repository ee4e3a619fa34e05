package private

import "context"

type lostCountKey struct{}

// OnLostCount returns a context whose deletes by prefix call report if a request was repeated after it may have deleted keys.
// Those keys are missing from the count.
func OnLostCount(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, lostCountKey{}, report)
}

// ReportLostCount calls the function that was passed to OnLostCount, if any.
func ReportLostCount(ctx context.Context) {
	if report, ok := ctx.Value(lostCountKey{}).(func()); ok {
		report()
	}
}
