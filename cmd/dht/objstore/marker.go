package objstore

import "context"

// Marker lets a reader of a Store signal the writer by creating empty objects, for example to keep a backup from
// expiring during a restore. Marker names contain no slash. Markers need no lock, and need not be durable. Both
// directories and buckets implement Marker.
type Marker interface {
	Mark(ctx context.Context, name string) error
	Unmark(ctx context.Context, name string) error
}

func (d directory) Mark(_ context.Context, name string) error {
	return d.root.WriteFile(name, nil, fileMode)
}

func (d directory) Unmark(_ context.Context, name string) error {
	return ignoreMissing(d.root.Remove(name))
}

func (b *bucket) Mark(ctx context.Context, name string) error {
	return b.describe("write", name, retryBriefly(ctx, func() error { return b.putWhole(ctx, name, nil) }))
}

func (b *bucket) Unmark(ctx context.Context, name string) error {
	return b.describe("delete", name, b.remove(ctx, name))
}
