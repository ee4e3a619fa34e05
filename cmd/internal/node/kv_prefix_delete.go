package node

import (
	"context"
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// DeletePrefix implements kv.Table. It waits for the merges of joining nodes, whose keys it would otherwise miss.
func (t *table) DeletePrefix(ctx context.Context, d *partition.PrefixDelete) (deleted int, err error) {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer t.gate.leave()

	if d.Cluster != 0 && d.Cluster != mbr.Record.Cluster {
		return 0, &kv.Error{Code: kv.Invalid, Err: fmt.Errorf("this delete by prefix began in the cluster %s, but this node is in the cluster %s",
			d.Cluster, mbr.Record.Cluster)}
	}
	d.Cluster = mbr.Record.Cluster

	before, resetAt := *d, mbr.Raft.Map().LastResetAt()
	if err := t.awaitMerges(ctx, mbr); err != nil {
		return 0, err
	}
	deleted, err = mbr.Host().DeletePrefix(ctx, d)

	// If a partition was given up while the request waited for it, a returning node may now import its old keys. So the next
	// request repeats this one, after that import.
	if mbr.Raft.Map().LastResetAt() != resetAt {
		d.From, d.To, d.Next, d.Done = before.From, before.To, before.Next, before.Done
	}
	return deleted, err
}
