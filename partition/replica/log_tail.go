package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/txn"
)

// logTail holds a primary's newest entries in memory: all uncommitted entries, and committed entries that another
// replica may still need.
type logTail struct {
	base    partition.EntryID // the last entry that was dropped
	entries []partition.Entry // after base, without gaps; shared with messages and writes, so read-only
	bytes   int               // total size of entries
	garbage int               // bytes of dropped entries that the backing array still holds
}

// last returns the sequence of the newest entry.
func (w *logTail) last() partition.Seq { return w.base.Seq + partition.Seq(len(w.entries)) }

// at returns the entry with sequence seq, which must be in the tail.
func (w *logTail) at(seq partition.Seq) *partition.Entry { return &w.entries[seq-w.base.Seq-1] }

// push appends entries, and returns the tail's own copies.
func (w *logTail) push(entries ...partition.Entry) []partition.Entry {
	for i := range entries {
		w.bytes += entries[i].Size()
	}
	w.entries = append(w.entries, entries...)
	n := len(w.entries)
	return w.entries[n-len(entries) : n : n]
}

// unit returns the count and size of the entries, starting at after+1, that must be sent in one message. A
// transaction's write and the hidden-key entry that follows it form a pair, and a replica stores each message
// atomically, so no log ends inside a pair. Unrelated entries that happen to look like a pair are also kept together,
// which is harmless.
func (w *logTail) unit(after partition.Seq) (entries, bytes int) {
	rest := w.entries[after-w.base.Seq:]
	if len(rest) > 1 && txn.IsHidden(rest[1].Key) && !txn.IsHidden(rest[0].Key) && !failpoint.On(failpoint.SplitPairs) {
		return 2, rest[0].Size() + rest[1].Size()
	}
	return 1, rest[0].Size()
}

// next returns the entries for one message, starting at after+1, along with the preceding entry's ID and their total
// size. An entry or pair of at least largeBytes is returned alone. Smaller entries fill an AppendBatch.
func (w *logTail) next(after partition.Seq, largeBytes int) (prev partition.EntryID, entries []partition.Entry, bytes int) {
	prev = w.base
	if after > w.base.Seq {
		prev = w.at(after).ID
	}

	rest := w.entries[after-w.base.Seq:]
	n := 0
	for n < len(rest) && bytes < maxAppendBytes {
		count, size := w.unit(after + partition.Seq(n))
		if size >= largeBytes && n > 0 {
			break
		}
		bytes += size
		n += count
		if size >= largeBytes {
			break
		}
	}
	return prev, rest[:n:n], bytes
}

// The log tail is reallocated when the dropped entries in its backing array exceed both maxGarbage bytes and half the
// size of the live entries.
const maxGarbage = 64 << 10

// drop removes the entries with sequences <= upto.
func (w *logTail) drop(upto partition.Seq) {
	upto = min(upto, w.last())
	if upto <= w.base.Seq {
		return
	}

	n := int(upto - w.base.Seq)
	for i := range w.entries[:n] {
		size := w.entries[i].Size()
		w.bytes -= size
		w.garbage += size
	}
	w.base = w.entries[n-1].ID
	w.entries = w.entries[n:]

	switch {
	case len(w.entries) == 0:
		w.entries = nil // an empty slice would still hold the array
		w.garbage = 0
	case w.garbage > max(maxGarbage, w.bytes/2):
		w.entries = slices.Clone(w.entries)
		w.garbage = 0
	}
}

// transferTailFactor multiplies Config.LogTailBytes during a transfer, so that the log tail can hold the entries that
// the receiver needs afterwards. Config.MaxTransfers limits how many tails are enlarged at a time.
const transferTailFactor = 64

// shrinkLogTail drops the committed entries that no replica needs. If the log tail still exceeds its limit, it also
// drops entries that only learners need.
func (p *primary) shrinkLogTail() {
	keep := p.log.Commit
	mustKeep := p.log.Commit
	limit := p.node.cfg.LogTailBytes

	for _, pr := range p.others {
		if pr.isReceiving() {
			limit = p.node.cfg.LogTailBytes * transferTailFactor
		}
		if pr.state == replicating {
			keep = min(keep, pr.acked)
		} else if pr.isReceiving() {
			keep = min(keep, pr.transfer.resumeAfter())
		}
	}
	for _, pr := range p.required {
		mustKeep = min(mustKeep, pr.acked)
	}

	p.logTail.drop(keep)
	for p.logTail.bytes > limit && p.logTail.base.Seq < mustKeep {
		p.logTail.drop(p.logTail.base.Seq + 1)
	}
}
