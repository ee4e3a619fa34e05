package app

import "context"

// AtomicWriter is a Client that also writes several keys in one transaction.
type AtomicWriter interface {
	PutMany(ctx context.Context, keys []string, values [][]byte) error
}

// putMany returns a call that writes count distinct random keys in one transaction.
func (a *App) putMany(count int) call {
	return func(ctx context.Context, _ int) error {
		keys, values := a.sample(count)
		return a.client.(AtomicWriter).PutMany(ctx, keys, values)
	}
}
