package httpapi

import (
	"context"
	"net/http"

	"pipelinedht/partition"
)

// prefixSnapshots is a Table that can read a part of a partition at one moment.
type prefixSnapshots interface {
	// SnapshotOf is Table.Snapshot for the keys with a prefix.
	SnapshotOf(ctx context.Context, p partition.ID, prefix []byte, reserve func(bytes int) (release func(), err error), f func(partition.Page) error) error
}

// snapshot is Table.Snapshot for the partition and the prefix of a listing.
func snapshot(ctx context.Context, table Table, l *partition.Listing, reserve func(bytes int) (func(), error), f func(partition.Page) error) error {
	if len(l.Prefix) == 0 {
		return table.Snapshot(ctx, l.Partitions[0], reserve, f)
	}
	if table, ok := table.(prefixSnapshots); ok {
		return table.SnapshotOf(ctx, l.Partitions[0], l.Prefix, reserve, f)
	}
	return faultf(http.StatusNotImplemented, "this server takes no prefix for a snapshot: leave it out")
}
