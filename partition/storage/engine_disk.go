package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"strconv"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"pipelinedht/partition/failpoint"
)

// diskEngine implements engine with a Pebble database.
type diskEngine struct {
	pebbleSource
	db       *pebble.DB
	cache    *recordCache
	receipts receiptFilter
	gaps     indexGaps
	dir      string
	fs       vfs.FS

	scheduler *compactionScheduler
	repairMu  fairMutex // held by Store.Repair

	awaitSync func() error // lets simulations add fsync latency; never nil

	indexSteps atomic.Uint64 // internal Pebble keys visited by key index scans; read by tests

	// Inputs of reclaim: bytes written since its last call, and garbage created since its last flush.
	written, unflushedGarbage atomic.Int64
	// markedTables holds the sstables for which markForRewrite has already requested a rewrite. It prevents repeated
	// requests while their compaction waits for free space.
	markedTables map[pebble.TableNum]bool

	usageCache    usageCache
	filters       filterBudget
	readerOptions sstable.ReaderOptions
	tablesChanged atomic.Int64 // counts flushes and compactions
	inventoryMu   fairMutex    // guards lastInventory
	lastInventory *inventory
}

// openDisk opens the database in o.Dir, or creates one.
func openDisk(o Options, f *failure) (*diskEngine, error) {
	exists, err := checkDirectory(o.FS, o.Dir)
	if errors.Is(err, ErrCorrupt) && isLocked(o.FS, o.Dir) {
		return nil, ErrLocked // not corruption: a running store changed its files during the check
	}
	if err != nil {
		return nil, err
	}

	d := &diskEngine{dir: o.Dir, fs: o.FS, lastInventory: new(inventory), markedTables: make(map[pebble.TableNum]bool)}
	d.failure = f
	d.scheduler = newCompactionScheduler()
	d.repairMu = newFairMutex()
	d.inventoryMu = newFairMutex()
	d.awaitSync = o.AwaitSync
	if d.awaitSync == nil {
		d.awaitSync = func() error { return nil }
	}

	p := pebbleOptions(o, f)
	p.EventListener.FlushEnd = func(pebble.FlushInfo) { d.tablesChanged.Add(1) }
	p.EventListener.CompactionEnd = d.onCompactionEnd
	p.EventListener.BackgroundError = d.onBackgroundError
	p.Experimental.CompactionScheduler = d.scheduler
	d.filters.configure(p)

	// Size the Bloom filter budget (above) before the record cache takes its share of the memory, because a large store
	// gains more from filters than from cached records.
	extra := extraRecordCacheBytes(o)
	d.cache = newRecordCache(baseRecordCacheBytes + extra)
	p.CacheSize -= extra
	p.EnsureDefaults()

	if d.db, err = pebble.Open(o.Dir, p); err != nil {
		d.scheduler.Unregister()
		return nil, f.orCause(openError(err, exists))
	}
	d.from = d.db
	d.readerOptions = p.MakeReaderOptions()
	return d, nil
}

func (d *diskEngine) onCompactionEnd(info pebble.CompactionInfo) {
	d.tablesChanged.Add(1)

	hitCorruption := pebble.IsCorruptionError(info.Err)
	if hitCorruption {
		d.scheduler.pauseAfter(info)
	}
	if len(info.Input) > 0 && info.Input[0].Level == 0 {
		d.failure.damage.blocksL0.Store(hitCorruption)
	}
}

func (d *diskEngine) onBackgroundError(err error) {
	d.failure.onBackgroundError(err)
	if d.failure.err() == nil {
		d.scheduler.onBackgroundError(err)
	}
}

// openError converts an error from pebble.Open to ErrUnfinished or ErrCorrupt, if either applies. exists says whether a
// database was ever fully created in the directory.
func openError(err error, exists bool) error {
	cause, corrupt := asCorruption(err)
	// Pebble returns untyped errors for an sstable of the wrong size and for an unparsable OPTIONS file. Treat any
	// error that does not come from the operating system as a problem with the files' contents.
	errno, isSystemError := errors.AsType[syscall.Errno](err)
	isUnreadable := errno == syscall.EIO || (!isSystemError && !errors.Is(err, ErrLocked))

	switch {
	case errors.Is(err, fs.ErrNotExist) && !exists:
		// The marker of the first manifest reached the disk, but the manifest's directory entry did not.
		return fmt.Errorf("%w (%w)", ErrUnfinished, err)
	case errors.Is(err, fs.ErrNotExist):
		return corruptStoreError("a file is missing: %w", err)
	case corrupt, exists && isUnreadable:
		return corruptStoreError("%w", cause)
	}
	return err
}

// checkDirectory detects the problems that Pebble would report obscurely or not at all, before anything is written.
// exists reports whether a database was ever fully created there.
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
		return false, corruptStoreError("invalid format marker %q", format)
	}
	if version > uint64(pebble.FormatNewest) {
		return false, fmt.Errorf("%w (files of format %d, but this release reads up to %d)", ErrNewerFormat, version, pebble.FormatNewest)
	}

	// Without this marker Pebble would create a new database among the files of the old one.
	manifest, err := atomicfs.ReadMarker(fsys, dir, "manifest")
	if err == nil && manifest == "" {
		err = corruptStoreError("the marker file that names the current MANIFEST is missing")
	}
	if err == nil {
		err = checkManifest(fsys, dir, manifest)
	}
	if err != nil {
		return false, err
	}

	if err := checkWALs(fsys, dir, manifest); err != nil {
		return false, openError(err, true)
	}
	return true, nil
}

func (d *diskEngine) newBatch() *pebble.Batch { return d.db.NewBatch() }

func (d *diskEngine) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	switch {
	case key[slotLen] == kindData:
		return d.getCached(key)
	case isReceipt(key):
		return d.getReceipt(key)
	}
	return d.pebbleSource.get(key)
}

func (d *diskEngine) getReceipt(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	if !d.receipts.mayHave(key) {
		return nil, noCloser{}, false, nil
	}
	if val, closer, found, err = d.pebbleSource.get(key); !found {
		d.receipts.missed()
	}
	return val, closer, found, err
}

func (d *diskEngine) getCached(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	val, closer, miss := d.cache.get(key)
	if closer != nil && len(val) == 0 { // the key does not exist
		return nil, noCloser{}, false, closer.Close()
	}
	if closer != nil {
		return val, closer, true, nil
	}

	val, closer, found, err = d.pebbleSource.get(key)
	if found {
		miss.put(key, val)
	} else if err == nil {
		miss.putAbsent(key)
	}
	return val, closer, found, err
}

func (d *diskEngine) scan(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) error {
	if isIndexEntry(lower) {
		return d.scanIndex(lower, upper, order, f)
	}
	return d.pebbleSource.scan(lower, upper, order, f)
}

func (d *diskEngine) apply(b *pebble.Batch, _ [][]byte, durable bool) error {
	durable = durable && !failpoint.On(failpoint.SkipFsync)
	d.written.Add(int64(b.Len()))
	ops := b.Reader() // take the reader first: committing a large batch hands its buffer to Pebble
	err := b.Commit(&pebble.WriteOptions{Sync: durable})
	if err == nil && durable {
		err = d.awaitSync()
	}
	d.afterCommit(ops)
	return err
}

func (d *diskEngine) probe() error {
	if err := d.db.LogData([]byte("probe"), pebble.Sync); err != nil {
		return err
	}
	return d.awaitSync()
}

type slotChange struct {
	slot    Slot
	usage   // keys and bytes written or deleted
	dropped bool
}

// afterCommit applies a committed batch to the record cache, the receipt filter, the index gaps, and the usage and
// garbage estimates. A dropped replica's keys stay in the cache and the filter, which is harmless because its slot is
// never read again.
func (d *diskEngine) afterCommit(ops batchrepr.Reader) {
	slots := make([]slotChange, 0, 32) // a slot may appear more than once
	var garbage int64
	for len(ops) > 0 {
		op, key, value, ok, err := ops.Next()
		if !ok || err != nil {
			break // a malformed batch has already failed the commit
		}

		slot, kind := slotOf(key), key[slotLen]
		switch isSet := op == pebble.InternalKeyKindSet; {
		case kind == kindData:
			d.cache.update(key, value, isSet)
		case isSet && isReceipt(key):
			d.receipts.add(key)
		case isSet && kind == kindIndexEntry:
			d.gaps.splitAt(key)
		}
		garbage += garbageOf(op, key, value)

		dropped := op == pebble.InternalKeyKindRangeDelete && kind < kindData && value[slotLen] == kindEnd
		holdsData := kind == kindData || kind == kindSegments
		if slot == nodeSlot || (!holdsData && !dropped) {
			continue
		}

		if len(slots) == 0 || slots[len(slots)-1].slot != slot {
			slots = append(slots, slotChange{slot: slot})
		}
		change := &slots[len(slots)-1]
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

	d.usageCache.record(slots)
	d.unflushedGarbage.Add(garbage)
}

func (d *diskEngine) view(Slot) (source, io.Closer) {
	snap := d.db.NewSnapshot()
	return pebbleSource{snap, d.failure}, snap
}

func (d *diskEngine) sizes() (disk, memory uint64) {
	m := d.db.Metrics()
	// Pebble counts the live WAL with the size that the file had when it was opened.
	grown := max(m.WAL.Size, m.WAL.PhysicalSize) - m.WAL.PhysicalSize
	return m.DiskSpaceUsage() + grown, m.MemTable.Size + uint64(max(m.BlockCache.Size, 0)) + d.cache.size()
}

func (d *diskEngine) space() (free, total uint64, err error) {
	usage, err := d.fs.GetDiskUsage(d.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return math.MaxUint64, math.MaxUint64, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("cannot determine the free space of %s: %w", d.dir, err)
	}
	return usage.AvailBytes, usage.TotalBytes, nil
}

// close flushes the memtables and closes Pebble. The next Open would flush anyway, and flushing now is safer:
// corruption in an sstable is detected, whereas corruption at the end of a WAL looks like a torn write. If there is no
// space to flush, close records the WAL's length instead, so that the next Open can detect lost records.
func (d *diskEngine) close() error {
	flushErr := d.flushIfSafe()
	needsWAL := d.db.Metrics().WAL.Size > 0
	err := errors.Join(flushErr, d.db.Close())

	if needsWAL && err == nil && d.failure.err() == nil {
		// This can fail on a full disk. The next Open then treats the shutdown as a crash.
		_ = witnessWAL(d.fs, d.failure.wal.Load())
	}
	return err
}

// flushIfSafe flushes the memtables, unless that might fill the disk or cause a write stall.
func (d *diskEngine) flushIfSafe() error {
	free, _, err := d.space()
	if err != nil || free < 2*d.db.Metrics().MemTable.Size || !d.mayFlush() || d.failure.err() != nil {
		return nil
	}
	return d.db.Flush()
}

// pebbleSource reads a database, or a snapshot of it.
type pebbleSource struct {
	from    pebble.Reader
	failure *failure
}

func (p pebbleSource) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	val, closer, err = p.from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, noCloser{}, false, p.failure.checkAfterRead(slotOf(key))
	}
	if err != nil {
		return nil, noCloser{}, false, err
	}

	if err := p.failure.checkAfterRead(slotOf(key)); err != nil {
		closer.Close()
		return nil, noCloser{}, false, err
	}
	return val, closer, true, nil
}

func (p pebbleSource) scan(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) (err error) {
	it, err := p.from.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return readError(slotOf(lower), lower, err)
	}
	defer func() {
		if closeErr := it.Close(); err == nil && closeErr != nil {
			err = readError(slotOf(lower), lower, closeErr)
		}
	}()

	// One check is enough, because the iterator keeps its sstables even if an excise follows.
	if err := p.failure.checkAfterRead(slotOf(lower)); err != nil {
		return err
	}

	first, next := it.First, it.Next
	if order == Descending {
		first, next = it.Last, it.Prev
	}
	for ok := first(); ok; ok = next() {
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
