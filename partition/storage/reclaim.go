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

// Pebble frees the space of deleted and overwritten data only as a side effect of later writes. On an idle node the
// deletes stay in the memtable, or in a small table of level 0, and all that they delete stays on disk. So reclaim
// estimates the garbage, in bytes before compression, and acts on it:
//
//	garbage created by the memtable  >= 1/8 of the store, or maxUnflushedGarbage  -> flush
//	garbage in a key range           >= 1/4 of that range                         -> compact it
//
// This bounds the write amplification: at most three bytes are rewritten for each byte that is freed.
const (
	flushDivisor, compactDivisor = 8, 4
	// lowSpaceDivisor replaces compactDivisor when space is low. Then any amount of garbage is flushed, too.
	lowSpaceDivisor = 1024
	// Less than minGarbageBytes is not worth any work.
	minGarbageBytes     = 256 << 10
	maxUnflushedGarbage = 64 << 20
	// deleteWeight is the extra garbage, in bytes, counted for each deleted key, because scans have to step over
	// deleted keys.
	deleteWeight = 512
	// The size of overwritten data is unknown, so 1/overwriteDivisor of the data above the last level counts as
	// garbage. A range is therefore compacted when half of it may have been overwritten.
	overwriteDivisor = 2
	// With more than busyBytes written between two calls of reclaim, Pebble's own flushes and compactions take care of
	// overwritten data.
	busyBytes = 8 << 20
	// A log trim of longTrimRecords or more counts as garbage, because its records have probably been flushed to
	// sstables already.
	longTrimRecords = 4096
	// One compaction by reclaim rewrites maxStepBytes of the last level, and needs as much space until it finishes. On
	// a small disk it rewrites 1/stepDivisor of the free space.
	maxStepBytes = 256 << 20
	stepDivisor  = 16
)

// One in sizeSampling deletes reads the value that it deletes, to learn its size. Reading all would be too slow: one
// goroutine fills the batch while all writes wait, and in a large store a read goes to disk.
//
// A data record has at most 4 KiB of value, so a sparser sample typically misses no more than minGarbageBytes.
const sizeSampling, recordSampling = 16, 64

// samplingOf returns for how many deletes a sampled engine key stands.
func samplingOf(key []byte) int {
	if key[slotLen] == kindData {
		return recordSampling
	}
	return sizeSampling
}

func isSampled(key []byte) bool { return xxhash.Sum64(key)%uint64(samplingOf(key)) == 0 }

// deleteSized deletes a key whose value has the given size. Pebble and reclaim use the size only to decide what is
// worth compacting, so it may be wrong.
func (b *Batch) deleteSized(key []byte, size int) {
	b.recordErr(b.b.DeleteSized(key, uint32(size), nil))
}

// deleteSampled deletes a key whose value has an unknown size. For a sample of the keys, it reads the size and
// multiplies it by samplingOf, so that the total over many deletes is about right.
func (b *Batch) deleteSampled(key []byte) {
	size := 0
	if isSampled(key) && !b.store.InMemory() {
		value, closer, _, _ := b.store.from.get(key) // ignore the error: a corrupt value must be deleted too
		size = len(value) * samplingOf(key)
		closer.Close()
	}
	b.deleteSized(key, size)
}

// garbageOf estimates the bytes of garbage that one operation of a batch creates.
func garbageOf(op pebble.InternalKeyKind, key, value []byte) int64 {
	switch kind := key[slotLen]; {
	case op == pebble.InternalKeyKindDeleteSized:
		size, _ := binary.Uvarint(value)
		if kind == kindData {
			size += deleteWeight
		}
		return int64(size)
	case op == pebble.InternalKeyKindDelete && kind == kindIndexEntry:
		return otherEntryBytes
	case op != pebble.InternalKeyKindRangeDelete:
		return 0
	case kind != kindLog:
		return maxUnflushedGarbage // force a flush, after which Pebble estimates the real amount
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

	if err := d.rewriteVirtualTables(ctx); err != nil {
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

	start := appendPrefix(nil, nodeSlot, 0)
	for _, r := range ranges {
		if r.garbage > r.bytes/divisor && (lowSpace || r.garbage >= minGarbageBytes) {
			if err := d.markForRewrite(r.unpinnedTables); err != nil {
				return err
			}
			if err := d.compact(ctx, start, r.end); err != nil {
				return err
			}
		}
		start = r.end
	}
	return nil
}

// compact compacts a key range. It skips the range without an error if the range is corrupt or space runs out, because
// other ranges may still succeed.
func (d *diskEngine) compact(ctx context.Context, start, end []byte) error {
	if d.failure.damage.overlapsKeyRange(start, end) {
		return nil
	}
	if err := d.db.Compact(ctx, start, end, false); !errors.Is(err, errNoCompactionSpace) {
		return err
	}
	return nil
}

// flushGarbage flushes the memtable if its deletes would free enough space, or if the WAL has grown larger than the
// memtable. Disk probes append to the WAL without filling the memtable, so an idle node's WAL would otherwise grow for
// months.
func (d *diskEngine) flushGarbage(lowSpace bool, written int64) error {
	garbage := d.unflushedGarbage.Load()
	threshold := min(max(d.inventory().rawBytes/flushDivisor, minGarbageBytes), maxUnflushedGarbage)
	if written > busyBytes {
		threshold = maxUnflushedGarbage
	}

	m := d.db.Metrics()
	isWALLong := m.WAL.Size > m.MemTable.Size
	isWorthIt := garbage >= threshold || (lowSpace && garbage+written > 0) || isWALLong
	if !isWorthIt || !d.mayFlush() {
		return nil
	}
	d.unflushedGarbage.Add(-garbage)
	return d.db.Flush()
}

// mayFlush reports whether L0 can accept another flush. Compactions may be failing for lack of free space, and
// continued flushes would then cause a write stall.
func (d *diskEngine) mayFlush() bool {
	return d.db.Metrics().Levels[0].Sublevels < l0StopWritesThreshold/2
}

// keyRange is the input of one compaction by reclaim: some tables of the last level, and everything above them. It
// starts at the end of the previous range.
type keyRange struct {
	end            []byte
	lastLevel      int64 // bytes in the last level, at least 1
	bytes, garbage int64 // totals over all levels
	// unpinnedTables lists the last-level sstables that retain data for views that have since been closed.
	unpinnedTables []pebble.SSTableInfo
}

// rangesWithGarbage splits the key space into ranges along the last level, and estimates the garbage in each range.
func (d *diskEngine) rangesWithGarbage(withOverwritten bool) ([]keyRange, error) {
	tables, err := d.db.SSTables()
	if err != nil {
		return nil, err
	}
	free, _, err := d.space()
	if err != nil {
		return nil, err
	}

	const last = numLevels - 1
	ranges := rangesOf(tables[last], min(maxStepBytes, free/stepDivisor))
	all := d.inventory()
	views := d.db.Metrics().Snapshots
	// Skip sstables that are newer than an open view, because compacting them would not drop data that the view can
	// see.
	isCompactable := func(t pebble.SSTableInfo) bool {
		isPinned := views.Count > 0 && views.EarliestSeqNum <= t.LargestSeqNum
		return all.tables[t.FileNum] != nil && !isPinned
	}

	for _, t := range tables[last] {
		if isCompactable(t) && all.tables[t.FileNum].pinnedBytes > 0 {
			r := &ranges[rangeOf(ranges, t.Largest.UserKey)]
			r.garbage += all.tables[t.FileNum].pinnedBytes
			r.unpinnedTables = append(r.unpinnedTables, t)
		}
	}

	for _, t := range slices.Concat(tables[:last]...) {
		if !isCompactable(t) {
			continue
		}
		content := all.tables[t.FileNum]
		garbage := all.deletedBy(content) + int64(float64(t.TableStats.RangeDeletionsBytesEstimate)*all.compression())
		if withOverwritten {
			garbage += content.rawBytes / overwriteDivisor
		}
		spread(ranges[rangeOf(ranges, t.Smallest.UserKey):rangeOf(ranges, t.Largest.UserKey)+1], content.rawBytes, garbage)
	}
	return ranges, nil
}

// rangesOf groups the tables of the last level into ranges of about step bytes on disk, with at least one table each.
func rangesOf(lastLevel []pebble.SSTableInfo, step uint64) []keyRange {
	var ranges []keyRange
	raw := int64(1)
	onDisk := uint64(0)
	for i, t := range lastLevel {
		raw += int64(max(t.TableStats.RawKeySize+t.TableStats.RawValueSize, t.Size)) // Pebble loads its stats in the background
		onDisk += t.Size
		if onDisk >= step && i < len(lastLevel)-1 {
			ranges = append(ranges, keyRange{end: t.Largest.UserKey, lastLevel: raw, bytes: raw})
			raw, onDisk = 1, 0
		}
	}
	return append(ranges, keyRange{end: bytes.Repeat([]byte{0xff}, prefixLen), lastLevel: raw, bytes: raw})
}

func rangeOf(ranges []keyRange, key []byte) int {
	i, _ := slices.BinarySearchFunc(ranges, key, func(r keyRange, key []byte) int { return bytes.Compare(r.end, key) })
	return i
}

// spread distributes a table's bytes and garbage over the ranges that it spans, in proportion to their size.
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

// deletedBy estimates the bytes in lower levels that an sstable's point deletes have made garbage. A delete without a
// recorded size may still shadow an older value, so it counts with the average value size.
func (v *inventory) deletedBy(c *tableContent) int64 {
	below := func(in entryCount, all usage) int64 {
		return in.sizedBytes + (in.deletes-in.sized)*(all.bytes/max(all.keys, 1))
	}
	hidden := c.hidden.deletes * (otherEntryBytes + hiddenRecordBytes)
	return below(c.records, v.records) + below(c.segments, v.segments) + (c.records.deletes+c.index.deletes)*deleteWeight + hidden
}

// compression returns the compression ratio of all tables, at least 1.
func (v *inventory) compression() float64 {
	return max(1, float64(v.rawBytes)/float64(max(v.diskBytes, 1)))
}
