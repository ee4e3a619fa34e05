package replica

import (
	"slices"

	"pipelinedht/partition"
)

// window holds the newest entries of a primary: all entries that are not committed, and those that may still
// be sent to another copy.
type window struct {
	base    partition.EntryID // the last entry that was dropped
	entries []partition.Entry // after base, without gaps; shared with messages and writes, so read-only
	bytes   int               // of entries
	garbage int               // bytes of dropped entries that are still in the array of entries
}

// last returns the sequence of the newest entry.
func (w *window) last() partition.Seq { return w.base.Seq + partition.Seq(len(w.entries)) }

// at returns an entry that the window holds.
func (w *window) at(seq partition.Seq) *partition.Entry { return &w.entries[seq-w.base.Seq-1] }

// push adds an entry, and returns it as a list.
func (w *window) push(e partition.Entry) []partition.Entry {
	w.bytes += e.Size()
	w.entries = append(w.entries, e)
	n := len(w.entries)
	return w.entries[n-1 : n : n]
}

// next returns entries after seq that travel in one message, with their size and the ID of the entry before
// them. An entry of at least largeBytes travels alone. Of smaller entries it returns as many as an
// AppendBatch takes.
func (w *window) next(after partition.Seq, largeBytes int) (prev partition.EntryID, entries []partition.Entry, bytes int) {
	prev = w.base
	if after > w.base.Seq {
		prev = w.at(after).ID
	}
	rest := w.entries[after-w.base.Seq:]
	n := 0
	for n < len(rest) && bytes < maxAppendBytes {
		size := rest[n].Size()
		if size >= largeBytes && n > 0 {
			break
		}
		bytes += size
		if n++; size >= largeBytes {
			break
		}
	}
	return prev, rest[:n:n], bytes
}

// maxGarbage is how many bytes of dropped entries may stay in memory. If half of the window is more, that is
// the limit.
const maxGarbage = 64 << 10

// drop drops the entries up to and including upto.
func (w *window) drop(upto partition.Seq) {
	upto = min(upto, w.last())
	if upto <= w.base.Seq {
		return
	}
	n := int(upto - w.base.Seq)
	for i := range w.entries[:n] {
		size := w.entries[i].Size()
		w.bytes, w.garbage = w.bytes-size, w.garbage+size
	}
	w.base, w.entries = w.entries[n-1].ID, w.entries[n:]
	switch {
	case len(w.entries) == 0:
		w.entries, w.garbage = nil, 0 // a slice without elements would still hold the array
	case w.garbage > max(maxGarbage, w.bytes/2):
		w.entries, w.garbage = slices.Clone(w.entries), 0
	}
}

// transferWindowFactor is how many times Config.WindowBytes a partition keeps during a transfer. These are the
// entries that are written meanwhile, so that the receiver can continue after the transfer. Config.MaxTransfers
// limits how many partitions do so at a time.
const transferWindowFactor = 64

// shrinkWindow drops entries that are committed and that every live copy has. Above Config.WindowBytes it
// also drops entries that only learners need.
func (p *primary) shrinkWindow() {
	keep, mustKeep, limit := p.log.Commit, p.log.Commit, p.node.cfg.WindowBytes
	for _, pr := range p.others {
		if pr.isReceiving() {
			limit = p.node.cfg.WindowBytes * transferWindowFactor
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
	p.window.drop(keep)
	for p.window.bytes > limit && p.window.base.Seq < mustKeep {
		p.window.drop(p.window.base.Seq + 1)
	}
}
