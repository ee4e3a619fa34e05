package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// The compacted part of a log
//
// While a replica of a partition is away, the others compact their logs by key in place of trimming them. They
// keep each changed key once, with the sequence of its last change. So a hot counter costs one record, however
// long the replica is away, and all other readers of a log still find a short one.

// kindCompacted lies next to the log, because both change with every write.
const kindCompacted = 0

const (
	// compactedShare bounds the compacted keys to that part of their replica's data. Beyond it so much has
	// changed that a snapshot costs little more. A disk that is 70 % full grows to 79 % at most.
	compactedShare = 8
	// compactedFloor is what even the smallest replica may keep, in bytes.
	compactedFloor = 16 << 10
	// compactedOverhead is about what a compacted key takes beside its own bytes.
	compactedOverhead = 8
)

// Compact is Trim, but keeps the keys of the records, which must be committed to the store. If the compacted part
// has outgrown its bound, and is not pinned, Compact gives it up.
func (b *Batch) Compact(s Slot, upto partition.Seq, pinned bool) {
	c := b.copy(s)
	if c == nil || upto < c.pos.LogStart {
		return
	}
	if !pinned && b.store.positions.isOutgrown(s) {
		b.Trim(s, upto)
		return
	}
	latest, next := make(map[string]partition.Seq), c.pos.LogStart
	err := b.store.Log(s, next-1, func(r partition.LogRecord) bool {
		if r.ID.Seq != next {
			return false
		}
		latest[string(r.Key)] = next
		next++
		return next <= upto
	})
	if err != nil || next <= upto { // a damaged log costs a snapshot, and must not fail the writes beside it
		b.Trim(s, upto)
		return
	}
	var seq [binary.MaxVarintLen64]byte
	for key, at := range latest {
		b.key = append(appendPrefix(b.key[:0], s, kindCompacted), key...)
		b.set(b.key, binary.AppendUvarint(seq[:0], uint64(at)))
		c.pos.Compacted.Bytes += int64(len(key) + compactedOverhead)
	}
	b.deleteLog(s, c.pos.LogStart, upto)
	c.pos.Compact(upto)
	b.putBase(s, &c.pos)
}

// boundCompacted sets the bound of each compacted part. It runs in the background, because Usage may read the disk.
func (s *Store) boundCompacted() {
	p, bounds := &s.positions, make(map[Slot]int64)
	p.mu.Lock()
	for slot, pos := range p.bySlot {
		if pos.Compacted.Bytes > compactedFloor {
			bounds[slot] = 0
		}
	}
	p.mu.Unlock()
	for slot := range bounds {
		_, size := s.Usage(slot)
		bounds[slot] = max(size/compactedShare, compactedFloor)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bounds = bounds
}

// isOutgrown reports whether a replica's compacted part is beyond its bound.
func (p *positions) isOutgrown(s Slot) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	bound, ok := p.bounds[s]
	return ok && p.bySlot[s].Compacted.Bytes > bound
}

// deleteCompacted deletes the compacted keys of a replica, if it has any.
func (b *Batch) deleteCompacted(s Slot, had partition.Compacted) {
	if had.Entries > 0 {
		b.check(b.b.DeleteRange(appendPrefix(nil, s, kindCompacted), appendPrefix(nil, s, kindCompacted+1), nil))
	}
}

// Compacted returns up to most compacted keys that have changed since an entry, ascending, from the one behind
// after on.
func (v *View) Compacted(s Slot, since partition.Seq, after []byte, most int) (keys [][]byte, err error) {
	err = v.keys(s, kindCompacted, KeyAfter(after), nil, func(key, value []byte) (bool, error) {
		seq, n := binary.Uvarint(value)
		if n <= 0 || n != len(value) {
			return false, fmt.Errorf("slot %d: %w: compacted key %q has the sequence %x", s, ErrCorrupt, key, value)
		}
		if partition.Seq(seq) > since {
			keys = append(keys, bytes.Clone(key))
		}
		return len(keys) < most, nil
	})
	return keys, err
}

// codeCompacted codes the end of a base record, which is empty unless the log has a compacted part.
func codeCompacted(c *wire.Coder, pos *partition.Position) {
	if !c.Optional(pos.Compacted.Entries > 0) {
		return
	}
	wire.Number(c, &pos.Compacted.Entries)
	wire.Number(c, &pos.Compacted.Bytes)
	terms := slices.DeleteFunc(slices.Clone(pos.Terms), func(t partition.TermStart) bool { return t.First >= pos.LogStart })
	wire.List(c, &terms, 2)
	for i := range terms {
		wire.Number(c, &terms[i].Term)
		wire.Number(c, &terms[i].First)
	}
	if c.Reading() {
		pos.Terms = terms
		c.Check(0 < pos.Compacted.Entries && pos.Compacted.Entries < pos.LogStart && len(terms) > 0)
	}
}
