package host

import (
	"bytes"
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

// This file keeps the replicas' change journals (journal.go in package storage), from which incremental backups are read.
// Followers keep them too, and transfers carry them, because any replica may be the primary at the next backup. The
// protocol core knows nothing of them.

// journalBoundInterval is how often journals are checked against their limits.
const journalBoundInterval = 5 * time.Second

// keepsJournals reports whether this node currently keeps change journals. It does not if clients and urgent repairs
// need the free space.
func (c *Config) keepsJournals() bool {
	return c.IsBackedUp != nil && c.IsBackedUp() && c.HasSpareSpace()
}

// boundJournals trims the journals that are over their limit, or deletes all journals if keepsJournals is false.
func (h *Host) boundJournals(ctx context.Context) {
	switch {
	case !h.router.Routes().Up: // Raft's state may be stale, and wrongly say that no backup needs the journals
	case h.cfg.keepsJournals():
		h.replicas.forEach(ctx, h.cfg.Store.BoundJournal)
	default:
		h.replicas.forEach(ctx, h.cfg.Store.DeleteJournal)
	}
}

// journal adds a write's journal changes to the batch: the keys of the log records that the write deletes, and any
// journal blocks from a transfer. Call it before adding the write itself.
func (c *committer) journal(slot storage.Slot, w *replica.Write) {
	deletedUpTo := w.Trim
	if w.Chunk != nil && w.Chunk.Head != nil {
		deletedUpTo = w.Chunk.Head.Since.Seq // a delta that skips records starts a new log
	}
	if deletedUpTo > 0 && c.replicas.keepsJournals() {
		c.batch.Journal(slot, deletedUpTo)
	}

	if w.Chunk != nil {
		for _, block := range w.Chunk.Journal {
			c.batch.PutJournalBlock(slot, block)
		}
	}
}

// journalCursor is a transfer's position in the change journal. A transfer sends the journal before the values.
type journalCursor struct {
	hasMore bool
	after   partition.Seq
}

// next returns the next blocks, until their size reaches limit. A journal that cannot be read does not fail the transfer.
func (j *journalCursor) next(view *replicaView, limit int) (blocks [][]byte) {
	if !j.hasMore {
		return nil
	}

	j.hasMore = false
	_ = view.JournalBlocks(view.slot, j.after, func(last partition.Seq, block []byte) bool {
		if limit <= 0 {
			j.hasMore = true
			return false
		}

		blocks = append(blocks, bytes.Clone(block))
		limit -= len(block)
		j.after = last
		return true
	})
	return blocks
}
