package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
	"pipelinedht/partition/wire"
)

// formatVersion is the version of the formats in doc.go. A release reads its own version and all earlier ones.
const formatVersion = 1

// SegmentBytes is the size of the segments in which large values are stored on disk; see doc.go. Get may omit values
// longer than SegmentBytes in memory, and values longer than SegmentBytes/16 on disk.
const SegmentBytes = 64 << 10

// A value stays inline, in its record, up to 1/inlineDivisor of a segment. A longer one would fill a data block.
const inlineDivisor = SegmentBytes / dataBlockBytes

type Options struct {
	// Dir is the database directory, which is created if missing. If Dir is empty, the store is in memory.
	Dir string
	// FS is the file system that Dir is in. Nil means the operating system's.
	FS vfs.FS
	// Logger gets errors, and at debug level what Pebble does. Nil means slog.Default().
	Logger *slog.Logger
	// Fatal, if not nil, is called once with an ErrFailed if the store fails after Open. It should terminate the process
	// soon. It runs with locks held, so it must neither call the Store nor wait for such a call.
	Fatal func(error)
	// Memory is the budget in bytes for the caches and the memtables; 0 means 96 MiB. For a store in memory it is
	// the capacity that Space reports, and 0 means no limit.
	Memory int64
	// CacheBytes, if not 0, is the size of the block cache. Memory then sizes only the memtables.
	CacheBytes int64
	// OpenFiles limits the files that a store on disk keeps open. 0 means 512, enough for some 10 GB. A read of
	// a table that is not open costs several times as much.
	OpenFiles int
	// SegmentBytes overrides the constant of the same name, so that tests can use small values. 0 means the default.
	SegmentBytes int
	// ManifestBytes is the size at which Pebble starts a new manifest. Tests lower it to force rotations. 0 means the
	// default.
	ManifestBytes int64
	// AwaitSync, if not nil, is called after each fsync that a write waits for. Simulations use it to add fsync
	// latency. They cannot sleep in FS instead, because Pebble may hold a mutex during the fsync, which stops simulated
	// time.
	AwaitSync func() error
}

// Store is an open database.
type Store struct {
	reader
	engine         engine
	positions      positionCache
	segmentBytes   int           // math.MaxInt in memory, where values are never segmented
	maxInlineBytes int           // the longest value that is stored in its record
	segmented      segmentFilter // empty in memory

	// catalogMu is held from reading the catalog until the write that depends on it is done. It guards nextSlot.
	catalogMu fairMutex
	nextSlot  Slot

	// indexMu serializes changes to the key index and to the stored segment filter. It is held from computing a change
	// until the change is applied, and is taken after catalogMu.
	indexMu fairMutex
	index   atomic.Pointer[keyIndex] // nil if there is none; replaced only under indexMu
}

// Open opens the store in o.Dir, or creates one. It fails with ErrLocked, ErrNotDirectory, ErrNewerFormat, ErrNotStore,
// ErrUnfinished, ErrCorrupt or an error of the file system.
func Open(o Options) (*Store, error) {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}

	s := &Store{segmentBytes: cmp.Or(o.SegmentBytes, SegmentBytes), catalogMu: newFairMutex(), indexMu: newFairMutex()}
	s.maxInlineBytes = s.segmentBytes / inlineDivisor
	s.segmented.current.Store(new(segmentMarks))
	s.failure = &failure{log: o.Logger, location: o.Dir}

	var err error
	if o.Dir == "" {
		s.failure.location = "memory"
		s.segmentBytes = math.MaxInt
		s.maxInlineBytes = math.MaxInt
		_, err = s.attach(newMemoryEngine(o.Memory))
	} else {
		err = s.openDisk(o)
	}

	if o.Fatal != nil {
		s.failure.fatal.Store(&o.Fatal)
	}
	if err = s.failure.orCause(err); err != nil {
		if s.engine != nil {
			s.engine.close() // any error here repeats err or is caused by it
		}
		return nil, fmt.Errorf("cannot open store in %s: %w", s.failure.location, err)
	}
	return s, nil
}

func (s *Store) openDisk(o Options) error {
	if o.FS == nil {
		o.FS = vfs.Default
	}

	d, err := openDisk(o, s.failure)
	if err != nil {
		return err
	}
	created, err := s.attach(d)
	if err != nil || !created {
		return err
	}

	// Pebble writes the first WAL of a new database in its oldest format, which has no sync offsets, so any flipped bit
	// would look like the end of the WAL. Flush to start a new WAL.
	return d.db.Flush()
}

// attach makes e the store's engine. For an existing database, it checks the format version and loads the node's
// counters and filters. It initializes an empty database, and then returns true.
func (s *Store) attach(e engine) (created bool, err error) {
	s.engine = e
	s.from = e
	s.positions = positionCache{reader: s.reader, mu: newFairMutex(), bySlot: make(map[Slot]partition.Position)}

	v, found, err := s.nodeValue(appendPrefix(nil, nodeSlot, kindFormat))
	if err != nil {
		return false, err
	}
	if !found {
		return true, s.initialize()
	}

	version, err := decodeNumber(v)
	switch _, legacyErr := legacy.Number(v); {
	case legacyErr == nil:
		return false, errNoWitness
	case err != nil:
		return false, err
	case version > formatVersion:
		return false, fmt.Errorf("%w (format %d, but this release reads up to %d)", ErrNewerFormat, version, formatVersion)
	}

	v, _, err = s.nodeValue(appendPrefix(nil, nodeSlot, kindNextSlot))
	if err != nil {
		return false, err
	}
	next, err := decodeNumber(v)
	if err != nil {
		return false, err
	}
	s.nextSlot = Slot(next)
	return false, errors.Join(s.scanSegmentMarks(s.segmented.add), s.loadIndex())
}

// decodeNumber decodes one of the node's counters.
func decodeNumber(v []byte) (n uint64, err error) {
	c := wire.Decoder(v)
	if wire.Number(&c, &n); c.End() != nil {
		return 0, corruptStoreError("a counter in the node's metadata has the invalid value %x", v)
	}
	return n, nil
}

// initialize writes the node's counters into an empty database.
func (s *Store) initialize() error {
	empty := true
	err := s.scan(appendPrefix(nil, nodeSlot, 0), nil, func(_, _ []byte) (bool, error) {
		empty = false
		return false, nil
	})
	if err != nil {
		return err
	}
	if !empty {
		return ErrNotStore
	}

	s.nextSlot = nodeSlot + 1
	b := s.NewBatch()
	b.putNumber(kindFormat, formatVersion)
	b.putNumber(kindNextSlot, uint64(s.nextSlot))
	return b.Commit()
}

// Meta returns the node's metadata with that name, or false if there is none.
func (s *Store) Meta(name string) ([]byte, bool, error) {
	return s.nodeValue(append(appendPrefix(nil, nodeSlot, kindMeta), name...))
}

// SetMeta writes metadata by name in one durable batch. A nil value deletes.
func (s *Store) SetMeta(meta map[string][]byte) error {
	b := s.NewBatch()
	b.putMeta(meta)
	return b.Commit()
}

// Probe tests the disk: it writes a few bytes to the WAL and waits for the fsync. On a full disk it does nothing.
func (s *Store) Probe() error {
	d, onDisk := s.engine.(*diskEngine)
	if onDisk && s.hasSpaceForMaintenance() && s.failure.err() == nil {
		if err := d.probe(); err != nil {
			s.failure.fail(err)
		}
	}
	return s.failure.err()
}

// hasSpaceForMaintenance reports whether the disk has space for a small background write. Such writes are skipped on a full
// disk, because a failed write would stop a node that can still serve reads.
func (s *Store) hasSpaceForMaintenance() bool {
	free, _, err := s.Space()
	return err == nil && free > 1<<20
}

// InMemory reports whether the store has no directory. Get then never waits for a disk.
func (s *Store) InMemory() bool {
	_, inMemory := s.engine.(*memoryEngine)
	return inMemory
}

// Sizes returns the bytes that the store uses on disk and in memory. The memory is that of the caches or, without a
// directory, of all records. Deleted records count until their memory is released.
func (s *Store) Sizes() (disk, memory uint64) { return s.engine.sizes() }

// Space returns the available and the total bytes of the disk. For a store in memory they refer to Options.Memory. Both
// are math.MaxUint64 if there is no known limit.
func (s *Store) Space() (free, total uint64, err error) { return s.engine.space() }

// Reclaim frees the disk space or memory of deleted and overwritten data, if there is enough to be worth the work. With
// lowSpace, any amount is worth it. It may take minutes, and returns early when ctx is done. Call it every few seconds,
// from one goroutine. A call that finds nothing to do reads no data.
func (s *Store) Reclaim(ctx context.Context, lowSpace bool) error {
	if err := s.failure.err(); err != nil {
		return err
	}
	if err := s.engine.reclaim(ctx, lowSpace); err != nil {
		return fmt.Errorf("cannot reclaim space in %s: %w", s.failure.location, err)
	}
	return nil
}

// Close closes the store. No view or batch may be in use. A store on disk keeps all committed changes. After a failure
// Close returns ErrFailed.
func (s *Store) Close() error {
	closeErr := s.engine.close()
	if err := s.failure.err(); err != nil {
		return err
	}
	if closeErr != nil {
		return fmt.Errorf("cannot close store in %s: %w", s.failure.location, closeErr)
	}
	return nil
}
