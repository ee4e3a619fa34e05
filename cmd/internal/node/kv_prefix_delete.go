package node

import (
	"context"

	"pipelinedht/partition"
)

// DeletePrefix implements kv.Table. It waits for the merges of joining nodes, whose keys it would otherwise miss.
func (t *table) DeletePrefix(ctx context.Context, d *partition.PrefixDelete) (deleted int, err error) {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer t.gate.leave()
	if err := t.awaitMerges(ctx, mbr); err != nil {
		return 0, err
	}
	return mbr.Host().DeletePrefix(ctx, d)
}
