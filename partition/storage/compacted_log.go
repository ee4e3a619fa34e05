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

// Log compaction
//
// While one replica of a partition is down, the other replicas compact their logs by key, as Kafka does, instead of
// trimming them. The compacted part holds each changed key once, with the sequence of its last change. A hot counter
// therefore costs one record however long the outage lasts, and the uncompacted log stays short for other readers.

const (
	// The compacted part of a log is limited to 1/compactedDivisor of the replica's data. If more than that has
	// changed, sending a full snapshot costs little extra. With this limit, a disk that is 70 % full grows to at most
	// 79 %.
	compactedDivisor = 8
	// minCompactedLimit is the limit for small replicas, in bytes.
	minCompactedLimit = 16 << 10
	// compactedOverhead is the approximate size of a compacted entry without its key.
	compactedOverhead = 8
)

// Compact deletes the log records with sequence <= upto, but keeps their keys in the compacted part of the log. The
// records must have been written by an earlier batch. If the compacted part is over its size limit and pinned is false,
// Compact calls Trim instead, which discards the compacted part.
func (b *Batch) Compact(s Slot, upto partition.Seq, pinned bool) {
	c := b.stage(s)
	if c == nil || upto < c.pos.LogStart {
		return
	}
	if !pinned && b.store.positions.measurement(s).overLimit {
		b.Trim(s, upto)
		return
	}

	latest := make(map[string]partition.Seq)
	next := c.pos.LogStart
	err := b.store.Log(s, next-1, func(r partition.LogRecord) bool {
		if r.ID.Seq != next {
			return false
		}
		latest[string(r.Key)] = next
		next++
		return next <= upto
	})
	// A corrupt log must not fail the batch's other writes. After trimming, the absent replica needs a snapshot.
	if err != nil || next <= upto {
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

// measurement is the result of scanning a log's compacted part for its real size. Compacted.Bytes alone is only an
// upper bound, because each Compact call counts a repeatedly written key again.
type measurement struct {
	logStart  partition.Seq // first sequence of the measured part, to detect that it was replaced
	overcount int64         // Compacted.Bytes minus the real size
	overLimit bool
}

// BoundCompacted measures the compacted parts of logs that may be over their size limit. It marks the parts that are
// near or over the limit, so that the next Compact discards them unless they are pinned. It reads from disk. Call it
// every few seconds.
func (s *Store) BoundCompacted() {
	for slot, pos := range s.positions.largeCompacted() {
		_, size := s.Usage(slot)
		limit := max(size/compactedDivisor, minCompactedLimit)
		m := s.positions.measurement(slot)
		if m.overLimit || pos.Compacted.Bytes-m.overcount <= limit {
			continue
		}

		var stored int64
		err := s.scanKind(slot, kindCompacted, nil, nil, func(key, _ []byte) (bool, error) {
			stored += int64(len(key) + compactedOverhead)
			return true, nil
		})

		// Treat three quarters of the limit as full. A part that is closer to the limit would be measured too often.
		m = measurement{pos.History().LogStart, pos.Compacted.Bytes - stored, err != nil || stored > limit*3/4}
		s.positions.setMeasurement(slot, m)
	}
}

// largeCompacted returns the positions whose compacted part may be over its limit. It also deletes the measurements of
// all other replicas.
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

// measurement returns the last measurement of a replica's current compacted part, or zero if there is none.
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

func (b *Batch) deleteCompacted(s Slot, part partition.Compacted) {
	if part.Entries > 0 {
		b.recordErr(b.b.DeleteRange(appendPrefix(nil, s, kindCompacted), appendPrefix(nil, s, kindCompacted+1), nil))
	}
}

// Compacted returns, in ascending order, up to limit keys from the compacted part of a replica's log. It selects the
// keys with key > after whose last change has a sequence > since.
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

// codeCompacted encodes or decodes the size and terms of a log's compacted part, which end the replica's base record.
// They are omitted if the log has no compacted part.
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
