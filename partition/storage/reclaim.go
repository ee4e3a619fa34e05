package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
)

// Pebble gives back the space of deleted and overwritten data once enough is written afterwards. Without such
// writes it never does. The deletes stay in the memtable, or in a small table of level 0, and all that they
// delete stays on the disk. So reclaim estimates the garbage, in bytes before compression, and acts on it:
//
//	garbage made in the memtable  >= 1/8 of the store, or maxUnflushedGarbage  -> flush
//	garbage in a range of keys    >= 1/4 of that range                  -> compact it
//
// So for each byte that comes back at most three others are written again.
const (
	flushDivisor, compactDivisor = 8, 4
	// lowSpaceDivisor takes the place of compactDivisor if space is short, and then any garbage is flushed.
	lowSpaceDivisor = 1024
	// Less than minGarbageBytes is not worth any work.
	minGarbageBytes     = 256 << 10
	maxUnflushedGarbage = 64 << 20
	// deleteWeight is how many bytes a deleted key counts beyond its own, because scans have to step over it.
	deleteWeight = 512
	// overwriteDivisor is the part of the levels above the last one that counts as garbage. Writes do not say what
	// they replace. So a range is compacted when half of it may be overwritten.
	overwriteDivisor = 2
	// busyBytes is how many bytes are written between two calls of reclaim while Pebble flushes and compacts enough
	// to take care of overwritten data.
	busyBytes = 8 << 20
	// longTrimRecords is the number of log records from which on they have probably left the memtable.
	longTrimRecords = 4096
	// One compaction of reclaim rewrites maxStepBytes bytes of the last level, and needs as much space until it
	// ends. On a small disk it rewrites stepDivisor of what is free.
	maxStepBytes = 256 << 20
	stepDivisor  = 16
)

// sizeSampling says that one delete in so many reads what it deletes. A batch is filled by the one goroutine
// that all writes wait for, and in a large store a read goes to the disk.
const sizeSampling = 16

// deleteSized deletes a key whose value has that size. Pebble and reclaim both decide by these sizes what is
// worth compacting. A wrong one does no other harm.
func (b *Batch) deleteSized(key []byte, size int) {
	b.recordErr(b.b.DeleteSized(key, uint32(size), nil))
}

// deleteSampled deletes a key whose value has an unknown size. A sampled delete stands for the others, so the
// sum of many is right.
func (b *Batch) deleteSampled(key []byte) {
	size := 0
	if xxhash.Sum64(key)%sizeSampling == 0 && !b.store.InMemory() {
		value, closer, _, _ := b.store.from.get(key) // a damaged value must be deleted, too
		size = len(value) * sizeSampling
		closer.Close()
	}
	b.deleteSized(key, size)
}

// garbageOf estimates how much garbage one change of a batch makes.
func garbageOf(op pebble.InternalKeyKind, key, value []byte) int64 {
	switch kind := key[slotLen]; {
	case op == pebble.InternalKeyKindDeleteSized:
		size, _ := binary.Uvarint(value)
		if kind == kindData {
			size += deleteWeight
		}
		return int64(size)
	case op != pebble.InternalKeyKindRangeDelete:
		return 0
	case kind != kindLog:
		return maxUnflushedGarbage // once it is flushed, Pebble knows how much it is
	}
	if records := binary.BigEndian.Uint64(value[prefixLen:]) - binary.BigEndian.Uint64(key[prefixLen:]); records >= longTrimRecords {
		return int64(records) * otherEntryBytes
	}
	return 0
}

func (d *diskEngine) reclaim(ctx context.Context, lowSpace bool) error {
	written := d.written.Swap(0)
	if err := d.flushGarbage(lowSpace, written); err != nil {
		return err
	}
	ranges, err := d.rangesWithGarbage(lowSpace || written <= busyBytes)
	if err != nil {
		return err
	}
	divisor := int64(compactDivisor)
	if lowSpace {
		divisor = lowSpaceDivisor
	}
	start := []byte{0}
	for _, r := range ranges {
		if r.garbage > r.bytes/divisor && (lowSpace || r.garbage >= minGarbageBytes) {
			// A range without room is left for later. The next one may need less.
			if err := d.db.Compact(ctx, start, r.end, false); err != nil && !errors.Is(err, errNoCompactionSpace) {
				return err
			}
		}
		start = r.end
	}
	return nil
}

// flushGarbage flushes the memtable if that is worth it.
func (d *diskEngine) flushGarbage(lowSpace bool, written int64) error {
	garbage := d.unflushedGarbage.Load()
	threshold := min(max(d.inventory().rawBytes/flushDivisor, minGarbageBytes), maxUnflushedGarbage)
	if written > busyBytes {
		threshold = maxUnflushedGarbage
	}
	// If space is short there may be no room for compactions, and too many flushes without them would make
	// commits wait.
	if garbage < threshold && !(lowSpace && garbage+written > 0) || d.db.Metrics().Levels[0].Sublevels >= l0Limit/2 {
		return nil
	}
	d.unflushedGarbage.Add(-garbage)
	return d.db.Flush()
}

// keyRange is what one compaction of reclaim takes in: some tables of the last level, and all above them. It
// begins where the one before it ends.
type keyRange struct {
	end            []byte
	lastLevel      int64 // bytes there, at least 1
	bytes, garbage int64 // in all levels
}

// rangesWithGarbage divides all keys into ranges, and the tables above the last level among them.
func (d *diskEngine) rangesWithGarbage(withOverwritten bool) ([]keyRange, error) {
	tables, err := d.db.SSTables()
	if err != nil {
		return nil, err
	}
	free, _, err := d.space()
	if err != nil {
		return nil, err
	}
	const last = levels - 1
	ranges := rangesOf(tables[last], min(maxStepBytes, free/stepDivisor))
	all, views := d.inventory(), d.db.Metrics().Snapshots
	for _, t := range slices.Concat(tables[:last]...) {
		content := all.tables[t.FileNum]
		// A compaction keeps what an open view can see, and takes the deletes to the last level, where nothing
		// would compact them again.
		if content == nil || views.Count > 0 && views.EarliestSeqNum <= t.LargestSeqNum {
			continue
		}
		garbage := all.deletedBy(content) + int64(float64(t.TableStats.RangeDeletionsBytesEstimate)*all.compression())
		if withOverwritten {
			garbage += content.rawBytes / overwriteDivisor
		}
		spread(ranges[rangeOf(ranges, t.Smallest.UserKey):rangeOf(ranges, t.Largest.UserKey)+1], content.rawBytes, garbage)
	}
	return ranges, nil
}

// rangesOf makes ranges of about step bytes on disk, and of one table at least.
func rangesOf(lastLevel []pebble.SSTableInfo, step uint64) []keyRange {
	var ranges []keyRange
	raw, onDisk := int64(1), uint64(0)
	for i, t := range lastLevel {
		raw += int64(max(t.TableStats.RawKeySize+t.TableStats.RawValueSize, t.Size)) // Pebble loads its stats in the background
		if onDisk += t.Size; onDisk >= step && i < len(lastLevel)-1 {
			ranges = append(ranges, keyRange{end: t.Largest.UserKey, lastLevel: raw, bytes: raw})
			raw, onDisk = 1, 0
		}
	}
	return append(ranges, keyRange{end: bytes.Repeat([]byte{0xff}, prefixLen), lastLevel: raw, bytes: raw})
}

// rangeOf returns the index of the range that has a key.
func rangeOf(ranges []keyRange, key []byte) int {
	i, _ := slices.BinarySearchFunc(ranges, key, func(r keyRange, key []byte) int { return bytes.Compare(r.end, key) })
	return i
}

// spread divides a table among the ranges that it spans, by their size.
func spread(ranges []keyRange, bytes, garbage int64) {
	var total int64
	for _, r := range ranges {
		total += r.lastLevel
	}
	for i := range ranges {
		part := float64(ranges[i].lastLevel) / float64(total)
		ranges[i].bytes += int64(part * float64(bytes))
		ranges[i].garbage += int64(part * float64(garbage))
	}
}

// deletedBy estimates the garbage that the deletes of single keys in a table leave below it. A delete that has
// lost its size may still have an older value below it, which counts as an average one.
func (v *inventory) deletedBy(c *tableContent) int64 {
	below := func(in entryCount, all usage) int64 {
		return in.sizedBytes + (in.deletes-in.sized)*(all.bytes/max(all.keys, 1))
	}
	return below(c.records, v.records) + below(c.segments, v.segments) + c.records.deletes*deleteWeight
}

// compression returns how many bytes of keys and values one byte of a table holds.
func (v *inventory) compression() float64 {
	return max(1, float64(v.rawBytes)/float64(max(v.diskBytes, 1)))
}
