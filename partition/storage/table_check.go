package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

// tableFile is an sstable file. It normally backs one sstable, but an excise can split that into several virtual
// sstables.
type tableFile struct {
	number uint64
	path   string
	tables []SlotRange
}

func (d *diskEngine) tablePath(number uint64) string {
	return d.fs.PathJoin(d.dir, fmt.Sprintf("%06d.sst", number))
}

// tableFiles returns the files that are in use, by path.
func (d *diskEngine) tableFiles() (map[string]tableFile, error) {
	levels, err := d.db.SSTables()
	files := make(map[string]tableFile)
	for _, t := range slices.Concat(levels...) {
		number := uint64(t.BackingSSTNum)
		path := d.tablePath(number)
		files[path] = tableFile{number, path, append(files[path].tables, slotsOf(&t))}
	}
	return files, err
}

func slotsOf(t *pebble.SSTableInfo) SlotRange {
	slots := SlotRange{slotOf(t.Smallest.UserKey), slotOf(t.Largest.UserKey)}
	if t.Largest.IsExclusiveSentinel() && slices.Equal(t.Largest.UserKey, appendPrefix(nil, slots.Last, 0)) {
		slots.Last--
	}
	return slots
}

// extent is the corrupt part of an sstable, from the first bad block to the last.
type extent struct {
	bytes byteRange
	// slots runs from the slot of the last intact key before the bad blocks to the slot of the first intact key after
	// them. Seeking to either boundary of this range, as an excise does, therefore reads no bad block.
	slots SlotRange
}

// byteRange is the range [from, to) of a file.
type byteRange struct{ from, to int64 }

var wholeFile = byteRange{0, math.MaxInt64}

func (r byteRange) contains(offset int64) bool { return r.from <= offset && offset < r.to }

// isCorruption reports whether err means that a file is corrupt or missing, as opposed to an unrelated error such as
// running out of file descriptors.
func isCorruption(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, fs.ErrNotExist)
}

// tableCheck verifies one sstable file, reading from the disk instead of the caches.
type tableCheck struct {
	file   *uncachedFile
	reader *sstable.Reader
	layout *sstable.Layout
	buf    []byte
}

// checkTable verifies an sstable's blocks other than the data blocks, and then calls checkData.
func (d *diskEngine) checkTable(path string, pace PaceFunc, checkData func(*tableCheck) error) (err error) {
	c := new(tableCheck)
	if c.file, err = d.openUncached(path, pace); err != nil {
		return err
	}
	defer c.file.Close()

	readable, err := sstable.NewSimpleReadable(keepOpen{c.file})
	if err != nil {
		return err
	}
	if c.reader, err = sstable.NewReader(context.Background(), readable, d.readerOptions); err != nil {
		return err
	}
	defer c.reader.Close()

	if c.layout, err = c.reader.Layout(); err != nil { // Layout reads all index blocks
		return err
	}
	others := append(c.layout.ValueBlock, c.layout.RangeDel, c.layout.Properties)
	for _, filter := range c.layout.Filter {
		others = append(others, filter.Handle)
	}
	for _, h := range others {
		if err := c.verifyBlock(h); err != nil {
			return err
		}
	}
	return checkData(c)
}

// verifyBlock compares a block with its checksum. Pebble's own validation would also decompress a good block, and search
// a bad one for the flipped bit, which can take seconds.
func (c *tableCheck) verifyBlock(h block.Handle) error {
	if h.Length == 0 { // the table has no such block
		return nil
	}

	size := int(h.Length) + block.TrailerLen
	c.buf = slices.Grow(c.buf[:0], size)[:size]
	if _, err := c.file.ReadAt(c.buf, int64(h.Offset)); err != nil {
		return err
	}

	content, trailer := c.buf[:h.Length], block.Trailer(c.buf[h.Length:])
	summer := block.Checksummer{Type: c.reader.BlockReader().ChecksumType()}
	if trailer != block.MakeTrailer(trailer[0], summer.Checksum(content, trailer[0])) {
		return badBlockError(int64(h.Offset), size, errors.New("checksum mismatch"))
	}
	return nil
}

// verifyData calls onCorruption for each corrupt data block, in file order.
func (c *tableCheck) verifyData(onCorruption func(h block.Handle, cause error)) error {
	for _, h := range c.layout.Data {
		err := c.verifyBlock(h.Handle)
		if isCorruption(err) {
			onCorruption(h.Handle, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// locateCorruption reads a whole file without throttling, and returns its corrupt extent, or nil if the file is intact.
func (d *diskEngine) locateCorruption(ctx context.Context, file tableFile) (found *extent, err error) {
	allSlots := file.tables[0]
	for _, slots := range file.tables {
		allSlots = allSlots.union(slots)
	}

	err = d.checkTable(file.path, func(int) error { return ctx.Err() }, func(c *tableCheck) error {
		err := c.verifyData(func(h block.Handle, _ error) {
			if found == nil {
				found = &extent{byteRange{from: int64(h.Offset)}, allSlots}
			}
			found.bytes.to = int64(h.Offset + h.Length)
		})
		if err != nil || found == nil {
			return err
		}
		return c.narrowSlots(found)
	})
	if isCorruption(err) { // corrupt metadata makes the whole sstable unreadable
		return &extent{wholeFile, allSlots}, nil
	}
	return found, err
}

// narrowSlots sets e.slots by iterating from each end of the sstable until it reaches the bad blocks.
func (c *tableCheck) narrowSlots(e *extent) error {
	c.file.knownBad = e.bytes
	it, err := c.reader.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer it.Close()

	for kv := it.First(); kv != nil; kv = it.Next() {
		e.slots.First = slotOf(kv.K.UserKey)
	}
	if !errors.Is(it.Error(), errKnownBad) {
		return fmt.Errorf("cannot read forward to the corrupt block: %w", it.Error())
	}

	for kv := it.Last(); kv != nil; kv = it.Prev() {
		e.slots.Last = slotOf(kv.K.UserKey)
	}
	if !errors.Is(it.Error(), errKnownBad) {
		return fmt.Errorf("cannot read backward to the corrupt block: %w", it.Error())
	}
	return nil
}
