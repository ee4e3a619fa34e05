package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// The compacted part of a log
//
// While a replica of a partition is away, the others compact their logs by key in place of trimming them. They
// keep each changed key once, with the sequence of its last change. So a hot counter costs one record, however
// long the replica is away, and all other readers of a log still find a short one.

const (
	// compactedDivisor bounds the compacted keys to that part of their replica's data. Beyond it so much has
	// changed that a snapshot costs little more. A disk that is 70 % full grows to 79 % at most.
	compactedDivisor = 8
	// minCompactedLimit is what even the smallest replica may keep, in bytes.
	minCompactedLimit = 16 << 10
	// compactedOverhead is about what a compacted key takes beside its own bytes.
	compactedOverhead = 8
)

// Compact is Trim, but keeps the keys of the records, which must be committed to the store. If the compacted part
// has outgrown its bound, and is not pinned, Compact gives it up.
func (b *Batch) Compact(s Slot, upto partition.Seq, pinned bool) {
	c := b.stage(s)
	if c == nil || upto < c.pos.LogStart {
		return
	}
	if !pinned && b.store.positions.measurement(s).overLimit {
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

// measurement is the real size of a compacted part. Compacted.Bytes counts a key again with each Compact.
type measurement struct {
	logStart  partition.Seq // where the part begins, which tells it from a later one
	overcount int64         // Compacted.Bytes less the real size
	overLimit bool
}

// BoundCompacted finds the compacted parts that have outgrown their bound, which the next Compact then gives up.
// It reads the disk. Call it every few seconds.
func (s *Store) BoundCompacted() {
	for slot, pos := range s.positions.largeCompacted() {
		_, size := s.Usage(slot)
		limit, m := max(size/compactedDivisor, minCompactedLimit), s.positions.measurement(slot)
		if m.overLimit || pos.Compacted.Bytes-m.overcount <= limit {
			continue
		}
		var stored int64
		err := s.scanKind(slot, kindCompacted, nil, nil, func(key, _ []byte) (bool, error) {
			stored += int64(len(key) + compactedOverhead)
			return true, nil
		})
		// Near the bound it would have to be measured again and again.
		m = measurement{pos.History().LogStart, pos.Compacted.Bytes - stored, err != nil || stored > limit*3/4}
		s.positions.setMeasurement(slot, m)
	}
}

// largeCompacted returns the positions whose compacted part may be above its bound.
func (p *positionCache) largeCompacted() map[Slot]partition.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	large := make(map[Slot]partition.Position)
	for slot, pos := range p.bySlot {
		if pos.Compacted.Bytes > minCompactedLimit {
			large[slot] = pos
		}
	}
	maps.DeleteFunc(p.measured, func(slot Slot, _ measurement) bool { return large[slot].Compacted.Entries == 0 })
	return large
}

// measurement returns the last one of a replica's present compacted part; zero if there is none.
func (p *positionCache) measurement(s Slot) measurement {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m, pos := p.measured[s], p.bySlot[s]; m.logStart == pos.History().LogStart {
		return m
	}
	return measurement{}
}

func (p *positionCache) setMeasurement(s Slot, m measurement) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.measured == nil {
		p.measured = make(map[Slot]measurement)
	}
	p.measured[s] = m
}

// deleteCompacted deletes the compacted keys of a replica, if it has any.
func (b *Batch) deleteCompacted(s Slot, part partition.Compacted) {
	if part.Entries > 0 {
		b.recordErr(b.b.DeleteRange(appendPrefix(nil, s, kindCompacted), appendPrefix(nil, s, kindCompacted+1), nil))
	}
}

// Compacted returns up to most compacted keys that have changed since an entry, ascending, from the one behind
// after on.
func (v *View) Compacted(s Slot, since partition.Seq, after []byte, limit int) (keys [][]byte, err error) {
	err = v.scanKind(s, kindCompacted, KeyAfter(after), nil, func(key, value []byte) (bool, error) {
		seq, n := binary.Uvarint(value)
		if n <= 0 || n != len(value) {
			return false, fmt.Errorf("slot %d: %w: compacted key %q has the sequence %x", s, ErrCorrupt, key, value)
		}
		if partition.Seq(seq) > since {
			keys = append(keys, bytes.Clone(key))
		}
		return len(keys) < limit, nil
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
