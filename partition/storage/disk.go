package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// diskEngine is the engine of a store with a directory: Pebble.
type diskEngine struct {
	pebbleSource
	db      *pebble.DB
	cache   recordCache
	dir     string
	fs      vfs.FS
	changes atomic.Int64 // since the last flush that reclaim asked for
	written atomic.Int64 // bytes since the last call of reclaim
	next    time.Time    // when reclaim may work again; it is its own

	counts        counts
	readerOptions sstable.ReaderOptions
	tablesChanged atomic.Int64 // counts flushes and compactions
	inventorying  sync.Mutex   // guards lastInventory
	lastInventory *inventory
}

// openDisk opens the database in a directory, or makes one.
func openDisk(fsys vfs.FS, dir string, memory int64, f *failure) (*diskEngine, error) {
	exists, err := checkDirectory(fsys, dir)
	if err != nil {
		return nil, err
	}
	d := &diskEngine{dir: dir, fs: fsys, lastInventory: new(inventory)}
	p := pebbleOptions(fsys, dir, memory, f)
	p.EventListener.FlushEnd = func(pebble.FlushInfo) { d.tablesChanged.Add(1) }
	p.EventListener.CompactionEnd = func(pebble.CompactionInfo) { d.tablesChanged.Add(1) }
	p.EnsureDefaults()
	if d.db, err = pebble.Open(dir, p); err != nil {
		return nil, openError(f.orCause(err), exists)
	}
	d.from, d.readerOptions = d.db, p.MakeReaderOptions()
	return d, nil
}

// openError says what an error of Pebble's Open means. exists is what checkDirectory returned.
func openError(err error, exists bool) error {
	what, damaged := damage(err)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !exists:
		// The marker of the first manifest reached the disk, but not the manifest's name.
		return fmt.Errorf("%w (%w)", ErrUnfinished, err)
	case errors.Is(err, fs.ErrNotExist):
		return unusable("a file is missing: %w", err)
	case damaged:
		return unusable("%w", what)
	}
	return err
}

// checkDirectory finds, before anything is changed, what Pebble would not say clearly. exists reports whether
// a database was completed there once.
func checkDirectory(fsys vfs.FS, dir string) (exists bool, err error) {
	info, err := fsys.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case errors.Is(err, syscall.ENOTDIR), err == nil && !info.IsDir():
		return false, ErrNotDirectory
	case err != nil:
		return false, err
	}
	format, err := atomicfs.ReadMarker(fsys, dir, "format-version")
	if err != nil || format == "" {
		return false, err
	}
	version, err := strconv.ParseUint(format, 10, 64)
	if err != nil {
		return false, unusable("format marker %q", format)
	}
	if version > uint64(pebble.FormatNewest) {
		return false, fmt.Errorf("%w (files of format %d, this version knows %d)", ErrNewerFormat, version, pebble.FormatNewest)
	}
	// Without this marker Pebble would begin a new database among the files of the old one.
	manifest, err := atomicfs.ReadMarker(fsys, dir, "manifest")
	if err == nil && manifest == "" {
		err = unusable("the marker of the manifest is missing")
	}
	return err == nil, err
}

const (
	// memTableBytes is how much is written before a flush makes a table of it. It is less if Options.Memory
	// is smaller, and on a disk below 3 GiB. There a compaction of level 0 may need twelve times as much
	// space, and has to find it in the node's reserve, an eighth of such a disk.
	memTableBytes       = 16 << 20
	minMemTableBytes    = 1 << 20
	memTableMemoryShare = 6
	memTableDiskShare   = 192
	// baseTables is how many memtables the level below level 0 holds.
	baseTables = 4
	// memTables is how many memtables of that size may wait for their flush. Beyond that, commits wait.
	memTables = 4
	// l0Compacts says when compactions of level 0 begin. Pebble counts each sublevel twice, so they begin at
	// half as many, which is 4. With more sublevels a read has to check more filters. With fewer, compactions
	// rewrite what the next flush overwrites. With Pebble's own number PUTs on disk are 7 % slower.
	l0Compacts = 8
	// l0Limit is how many sublevels may wait for compaction. Beyond that, commits wait.
	l0Limit = 24
	// openFiles bounds the tables kept open.
	openFiles = 512

	// diskMemory is the default of Options.Memory.
	diskMemory      = memTableMemoryShare * memTableBytes
	bloomBitsPerKey = 10
	// indexBlockBytes is large enough for a table's index to be one block.
	indexBlockBytes = 256 << 10
)

// filesFormat is the format of Pebble's files. It is not FormatNewest, because then a release with a newer
// Pebble would change the files at its first start, and users could not go back to the release before. So
// raise it one release later.
const filesFormat = pebble.FormatValueSeparation

// pebbleOptions suit small values on a few cores. Files are compressed with Snappy, which does not change
// data that do not shrink.
func pebbleOptions(fsys vfs.FS, dir string, memory int64, f *failure) *pebble.Options {
	memTable := min(memTableBytes, uint64(memory)/memTableMemoryShare)
	if usage, err := fsys.GetDiskUsage(fsys.PathDir(dir)); err == nil {
		memTable = min(memTable, max(minMemTableBytes, usage.TotalBytes/memTableDiskShare))
	}
	p := &pebble.Options{
		FS:                          failStop{fsys, f},
		FormatMajorVersion:          filesFormat,
		Logger:                      f,
		CacheSize:                   memory, // Pebble takes the memtables out of it
		MemTableSize:                memTable,
		LBaseMaxBytes:               baseTables * int64(memTable),
		MemTableStopWritesThreshold: memTables,
		L0CompactionThreshold:       l0Compacts,
		L0StopWritesThreshold:       l0Limit,
		MaxOpenFiles:                openFiles,
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, min(runtime.GOMAXPROCS(0), runtime.NumCPU())/2) },
		BlockPropertyCollectors:     []func() pebble.BlockPropertyCollector{newTallyCollector},
		EventListener:               &pebble.EventListener{BackgroundError: f.backgroundError, DataCorruption: f.tableDamaged},
	}
	for i := range p.Levels {
		p.Levels[i].IndexBlockSize = indexBlockBytes
		p.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.SnappyCompression }
		p.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
	}
	// Get does not use filters of the last level, which has nearly everything.
	p.Levels[len(p.Levels)-1].FilterPolicy = pebble.NoFilterPolicy
	return p
}

func (d *diskEngine) newBatch() *pebble.Batch { return d.db.NewBatch() }

// get reads a key from the cache, or else from Pebble.
func (d *diskEngine) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	if key[slotLen] != kindData {
		return d.pebbleSource.get(key)
	}
	val, closer, miss := d.cache.get(key)
	if closer != nil {
		return val, closer, true, nil
	}
	if val, closer, found, err = d.pebbleSource.get(key); found {
		miss.put(key, val)
	}
	return val, closer, found, err
}

func (d *diskEngine) apply(b *pebble.Batch, _ [][]byte, durable bool) error {
	d.changes.Add(int64(b.Count()))
	d.written.Add(int64(b.Len()))
	changed := changesIn(b) // before the commit, because Pebble keeps the content of a large batch for itself
	err := b.Commit(&pebble.WriteOptions{Sync: durable})
	d.cache.forget(changed.records)
	d.counts.record(changed.slots)
	return err
}

// changes is what a batch does to the data of replicas.
type changes struct {
	// records has the hashes of the keys whose records change. It leaves out copies that are deleted
	// completely, because their slots are never read again.
	records []uint64
	slots   []slotChange // a slot may be there more than once
}

type slotChange struct {
	slot    Slot
	usage   // written or deleted
	dropped bool
}

func changesIn(b *pebble.Batch) (c changes) {
	for r := b.Reader(); len(r) > 0; {
		op, key, value, ok, err := r.Next()
		if !ok || err != nil {
			break // the commit fails as well
		}
		slot, kind := slotOf(key), key[slotLen]
		if kind == kindData {
			c.records = append(c.records, xxhash.Sum64(key))
		}
		dropped := op == pebble.InternalKeyKindRangeDelete && kind == kindBase
		if slot == nodeSlot || kind != kindData && kind != kindPieces && !dropped {
			continue
		}
		if len(c.slots) == 0 || c.slots[len(c.slots)-1].slot != slot {
			c.slots = append(c.slots, slotChange{slot: slot})
		}
		change := &c.slots[len(c.slots)-1]
		change.dropped = change.dropped || dropped
		if kind == kindData {
			change.keys++
		}
		if op == pebble.InternalKeyKindDeleteSized {
			size, _ := binary.Uvarint(value)
			change.bytes += int64(size)
		} else {
			change.bytes += int64(len(value))
		}
	}
	return c
}

func (d *diskEngine) view(Slot) (source, io.Closer) {
	snap := d.db.NewSnapshot()
	return pebbleSource{snap}, snap
}

func (d *diskEngine) sizes() (disk, memory uint64) {
	m := d.db.Metrics()
	// Pebble counts its present log file with the size that the file had when it was opened.
	grown := max(m.WAL.Size, m.WAL.PhysicalSize) - m.WAL.PhysicalSize
	return m.DiskSpaceUsage() + grown, m.MemTable.Size + uint64(max(m.BlockCache.Size, 0))
}

func (d *diskEngine) space() (free, total uint64, err error) {
	usage, err := d.fs.GetDiskUsage(d.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return math.MaxUint64, math.MaxUint64, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("free space of %s: %w", d.dir, err)
	}
	return usage.AvailBytes, usage.TotalBytes, nil
}

const (
	// reclaimable is how many bytes of tables there must be before it is worth searching them for garbage.
	reclaimable = 16 << 20
	// busy is how many bytes are written between two calls of reclaim while it is better to wait. Soon there
	// will be less to compact, and with so many writes Pebble compacts without our help.
	busy = 8 << 20
	// reclaimPause says how long reclaim pauses, as a multiple of the time that it took. So it uses 2 % of
	// the disk's time. If space is short there is no pause, since users wait for it.
	reclaimPause = 50
	// reclaimStep bounds what one compaction of reclaim rewrites, and so the space that it needs meanwhile.
	reclaimStep = 64 << 20
)

// reclaim gives back the space of what was deleted or overwritten.
//
// Pebble does so itself once enough is written afterwards. Without such writes it never does. The deletes
// stay in the memtable, or in a small table of level 0, and all that they delete stays on the disk. So we
// flush after many changes, and compact when many entries are above the last level, which has nearly
// everything.
//
//	changes since the last flush   >= 1/8 of all entries  -> flush
//	entries above the last level   >= 1/4 of all entries  -> compact
//
// So for each entry at most three others are written again. If space is short, every change is worth it. But
// then there may be no room for compactions, and too many flushes without them would make commits wait.
func (d *diskEngine) reclaim(ctx context.Context, short bool) error {
	const flushShare, compactShare = 8, 4
	isBusy := d.written.Swap(0) > busy
	begun := time.Now()
	if !short && (isBusy || begun.Before(d.next)) {
		return nil
	}
	defer func() { d.next = time.Now().Add(reclaimPause * time.Since(begun)) }()
	t, err := d.tables()
	if err != nil || !short && t.bytes < reclaimable {
		return err
	}
	if n := d.changes.Load(); n > 0 && (short && d.db.Metrics().Levels[0].Sublevels < l0Limit/2 || n >= t.entries/flushShare) {
		d.changes.Add(-n)
		if err := d.db.Flush(); err != nil {
			return err
		}
		if t, err = d.tables(); err != nil {
			return err
		}
	}
	if t.above == 0 || !short && t.above < t.entries/compactShare {
		return nil
	}
	start := []byte{0}
	for _, end := range t.steps {
		if err := d.db.Compact(ctx, start, end, false); err != nil && !errors.Is(err, errNoRoom) {
			return err
		}
		start = end
	}
	return nil
}

// tables has the numbers by which reclaim decides.
type tables struct {
	bytes          uint64
	entries, above int64    // all, and those above the last level
	steps          [][]byte // the last keys of ranges with up to reclaimStep bytes in the last level
}

func (d *diskEngine) tables() (t tables, err error) {
	levels, err := d.db.SSTables()
	if err != nil {
		return t, err
	}
	last := len(levels) - 1
	step := uint64(0)
	for i, level := range levels {
		for _, table := range level {
			t.bytes += table.Size
			t.entries += int64(table.TableStats.NumEntries)
			if i < last {
				t.above += int64(table.TableStats.NumEntries)
				continue
			}
			if step += table.Size; step >= reclaimStep {
				t.steps = append(t.steps, table.Largest.UserKey)
				step = 0
			}
		}
	}
	t.steps = append(t.steps, bytes.Repeat([]byte{0xff}, prefixLen)) // beyond all keys
	return t, nil
}

func (d *diskEngine) close() error { return d.db.Close() }

// pebbleSource reads a database, or a snapshot of it.
type pebbleSource struct{ from pebble.Reader }

func (p pebbleSource) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	val, closer, err = p.from.Get(key)
	if err == nil {
		return val, closer, true, nil
	}
	if errors.Is(err, pebble.ErrNotFound) {
		err = nil
	}
	return nil, noCloser{}, false, err
}

func (p pebbleSource) scan(lower, upper []byte, f func(k, v []byte) (more bool, err error)) (err error) {
	it, err := p.from.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return readError(slotOf(lower), lower, err)
	}
	defer func() {
		if closing := it.Close(); err == nil && closing != nil {
			err = readError(slotOf(lower), lower, closing)
		}
	}()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return readError(slotOf(lower), it.Key(), err)
		}
		if more, err := f(it.Key(), v); !more || err != nil {
			return err
		}
	}
	return nil
}
