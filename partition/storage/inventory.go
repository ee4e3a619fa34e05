package storage

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// inventory is an immutable summary of all sstables at one moment. Usage and reclaim base their estimates on it.
type inventory struct {
	version int64 // diskEngine.tablesChanged when the summary was made
	tables  map[pebble.TableNum]*tableContent
	bySlot  map[Slot]usage
	// The size of all sstables before and after compression, and the totals of their records and segments.
	rawBytes, diskBytes int64
	records, segments   usage
}

// tableContent summarizes one sstable, based on its properties.
type tableContent struct {
	entries                          int64
	tallies                          []tally
	records, segments, hidden, index entryCount // totals over all slots
	// rawBytes is the size of the table's keys and values before compression. recordBytes and segmentBytes are the
	// average size of one record and of one segment.
	rawBytes, recordBytes, segmentBytes int64
	// pinnedBytes is the part of rawBytes that was written only because a view could see it.
	pinnedBytes int64
}

// inventory returns the current inventory. It reads properties only from sstables that are new since the last call.
func (d *diskEngine) inventory() *inventory {
	d.inventoryMu.Lock()
	defer d.inventoryMu.Unlock()

	last := d.lastInventory
	version := d.tablesChanged.Load()
	if last.tables != nil && last.version == version {
		return last
	}
	tables, err := d.db.SSTables()
	if err != nil {
		return last
	}

	next := &inventory{version: version, tables: make(map[pebble.TableNum]*tableContent), bySlot: make(map[Slot]usage)}
	var entries int64
	for number, level := range tables {
		for i := range level {
			t := &level[i]
			content := last.tables[t.FileNum]
			if content == nil {
				p, err := d.readProperties(t)
				if err != nil {
					continue // the sstable was just compacted away, or is corrupt (which its readers report)
				}
				content = contentOf(t, &p)
			}
			next.add(t, content)
			entries += content.entries - content.index.sets - content.index.deletes // Bloom filters omit index entries
		}
		d.filters.cumulativeEntries[number].Store(entries)
	}

	d.lastInventory = next
	return next
}

// otherEntryBytes is the approximate size of a log record, a delete or an index entry.
const otherEntryBytes = 48

func contentOf(t *pebble.SSTableInfo, p *sstable.Properties) *tableContent {
	c := &tableContent{entries: int64(p.NumEntries), tallies: talliesOf(t, p), rawBytes: int64(p.RawKeySize + p.RawValueSize)}
	c.pinnedBytes = int64(p.SnapshotPinnedKeySize + p.SnapshotPinnedValueSize)
	for _, t := range c.tallies {
		c.records = c.records.plus(t.records)
		c.segments = c.segments.plus(t.segments)
		c.hidden = c.hidden.plus(t.hidden)
		c.index = c.index.plus(t.index)
	}

	records, segments := c.records.sets, c.segments.sets
	// Pebble does not pass values to tallyCollector, so the division of the bytes between records and segments is a
	// guess. The total does not depend on the guess, and hash partitioning gives all replicas much the same mix.
	data := max(c.rawBytes-(int64(p.NumEntries)-records-segments)*otherEntryBytes-c.hidden.sets*hiddenRecordBytes, 0)
	inSegments := min(segments*SegmentBytes, max(data-records*otherEntryBytes, 0))
	c.recordBytes = (data - inSegments) / max(records, 1)
	c.segmentBytes = inSegments / max(segments, 1)
	return c
}

// internalKeyOverhead is what Pebble adds to each key in RawKeySize.
const internalKeyOverhead = 8

func (v *inventory) add(table *pebble.SSTableInfo, c *tableContent) {
	v.tables[table.FileNum] = c
	v.rawBytes += c.rawBytes
	v.diskBytes += int64(table.Size)
	v.records = usage{v.records.keys + c.records.sets, v.records.bytes + c.records.sets*c.recordBytes}
	v.segments = usage{v.segments.keys + c.segments.sets, v.segments.bytes + c.segments.sets*c.segmentBytes}

	for _, t := range c.tallies {
		u := v.bySlot[t.slot]
		u.keys += t.records.sets - t.records.sized - t.tombstones
		u.bytes += t.records.sets*max(c.recordBytes-recordOverhead-internalKeyOverhead, 0) + t.segments.sets*c.segmentBytes
		u.bytes -= max(t.records.sizedBytes-t.records.sized*recordOverhead, 0) + t.segments.sizedBytes
		v.bySlot[t.slot] = u
	}
}
