package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
	"pipelinedht/partition/wire"
)

// formatVersion is the version of the formats in doc.go. A program reads its own version and all earlier
// ones.
const formatVersion = 1

// SegmentBytes is the size of the pieces in which large values are kept on disk, see doc.go. Get may leave a
// value out if it is longer than that, or on disk longer than a sixteenth of it.
const PieceBytes = 64 << 10

// inlineDivisor is that sixteenth. A longer value would fill a data block by itself.
const inlineDivisor = PieceBytes / dataBlockBytes

// Options of a Store.
type Options struct {
	// Dir has the database. It is made if missing. If Dir is empty, everything is in memory, and gone with
	// Close.
	Dir string
	// FS is the file system that Dir is in. Nil means the operating system's.
	FS vfs.FS
	// Logger gets errors, and at debug level what Pebble does. Nil means slog.Default().
	Logger *slog.Logger
	// Fatal, if not nil, is called once if the store fails after Open, with an error that is ErrFailed. It
	// should end the process soon. It runs with locks held, so it must not call the Store or wait for a call
	// of it.
	Fatal func(error)
	// Memory limits what a store on disk keeps of its latest reads and writes, in bytes. These are blocks of
	// tables, and memtables. 0 means 96 MiB. Without a directory it limits the memory of all records, as
	// Space says, and 0 means no limit.
	Memory int64
	// CacheBytes, if not 0, is the size of the block cache. Memory then sizes only the memtables.
	CacheBytes int64
	// OpenFiles limits the files that a store on disk keeps open. 0 means 512, enough for some 10 GB. A read of
	// a table that is not open costs several times as much.
	OpenFiles int
	// SegmentBytes is the size of pieces of large values on disk. 0 means the constant SegmentBytes. Tests use
	// smaller ones.
	SegmentBytes int
}

// Store is an open database.
type Store struct {
	reader
	engine         engine
	positions      positionCache
	segmentBytes   int // Options.SegmentBytes; math.MaxInt in memory, where large values stay whole
	maxInlineBytes int // the longest value that stays in its record
	// large and medium are the keys with a value of several pieces, and of one. On disk only.
	large, medium segmentedKeys

	// catalogMu is held from reading the directory until a write that depends on it is done. It guards
	// nextSlot.
	catalogMu sync.Mutex
	nextSlot  Slot
}

// Open opens the store in o.Dir, or makes one there. Errors say what to do: ErrLocked, ErrNotDirectory,
// ErrNewerFormat, ErrNotStore, ErrUnfinished, ErrCorrupt, or what the file system says.
func Open(o Options) (*Store, error) {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	s := &Store{segmentBytes: cmp.Or(o.SegmentBytes, PieceBytes)}
	s.maxInlineBytes = s.segmentBytes / inlineDivisor
	s.large.kind, s.medium.kind = kindLarge, kindMedium
	s.failure = &failure{log: o.Logger, location: o.Dir}
	var err error
	if o.Dir == "" {
		s.failure.location, s.segmentBytes, s.maxInlineBytes = "memory", math.MaxInt, math.MaxInt
		_, err = s.attach(newMemoryEngine(o.Memory))
	} else {
		err = s.openDisk(o)
	}
	if o.Fatal != nil {
		s.failure.fatal.Store(&o.Fatal)
	}
	if err = s.failure.orCause(err); err != nil {
		if s.engine != nil {
			s.engine.close() // its error is the one we have, or follows from it
		}
		return nil, fmt.Errorf("open store in %s: %w", s.failure.location, err)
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
	// Pebble begins the first log of a new database in its oldest format, which does not say how much was
	// made durable. A damaged bit anywhere in it would look like its end. A flush begins another log.
	return d.db.Flush()
}

// attach checks which program made e's database and reads the node's counters, or writes them into a new one.
// made reports whether it was new.
func (s *Store) attach(e engine) (created bool, err error) {
	s.engine, s.from = e, e
	s.positions = positionCache{reader: s.reader, bySlot: make(map[Slot]partition.Position)}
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
		return false, fmt.Errorf("%w (format %d, this version knows %d)", ErrNewerFormat, version, formatVersion)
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
	return false, errors.Join(s.large.load(e), s.medium.load(e))
}

// decodeNumber decodes one of the node's counters.
func decodeNumber(v []byte) (n uint64, err error) {
	c := wire.Decoder(v)
	if wire.Number(&c, &n); c.End() != nil {
		return 0, corruptStoreError("the node's counter is %x", v)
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

// Meta returns a piece of the node's metadata, or false if there is none under that name.
func (s *Store) Meta(name string) ([]byte, bool, error) {
	return s.nodeValue(append(appendPrefix(nil, nodeSlot, kindMeta), name...))
}

// SetMeta writes metadata by name in one durable batch. A nil value deletes.
func (s *Store) SetMeta(meta map[string][]byte) error {
	b := s.NewBatch()
	b.putMeta(meta)
	return b.Commit()
}

// Probe writes a few meaningless bytes and returns once the disk has stored them. If there is no space it
// does nothing, because it would otherwise end a node that is only read.
func (s *Store) Probe() error {
	d, onDisk := s.engine.(*diskEngine)
	if free, _, err := s.Space(); onDisk && err == nil && free > 1<<20 && s.failure.err() == nil {
		if err := d.db.LogData([]byte("probe"), pebble.Sync); err != nil {
			s.failure.fail(err)
		}
	}
	return s.failure.err()
}

// InMemory reports whether the store has no directory. Get then never waits for a disk.
func (s *Store) InMemory() bool {
	_, inMemory := s.engine.(*memoryEngine)
	return inMemory
}

// Sizes returns the bytes that the files take, and the bytes of memory that the store has from the system.
// That memory is for caches, or without a directory for all records. Deleted records count until their memory
// is given back.
func (s *Store) Sizes() (disk, memory uint64) { return s.engine.sizes() }

// Space returns the bytes that this process may still write to the disk that the directory is on, and the
// disk's size. Without a directory it is the same for Options.Memory, and without a limit both are
// math.MaxUint64.
func (s *Store) Space() (free, total uint64, err error) { return s.engine.space() }

// Reclaim gives back the disk space or memory of deleted and overwritten data, if there is enough to be worth
// the work. If space is short, any amount is worth it. It may take minutes, and ends early with ctx. Call it
// every few seconds, from one goroutine. A call that finds nothing to do reads no data.
func (s *Store) Reclaim(ctx context.Context, lowSpace bool) error {
	if err := s.failure.err(); err != nil {
		return err
	}
	if err := s.engine.reclaim(ctx, lowSpace); err != nil {
		return fmt.Errorf("reclaim space in %s: %w", s.failure.location, err)
	}
	return nil
}

// Close ends the store. All views and batches must be out of use. All committed changes are kept if there is
// a directory. After a failure it returns ErrFailed.
func (s *Store) Close() error {
	closeErr := s.engine.close()
	if err := s.failure.err(); err != nil {
		return err
	}
	if closeErr != nil {
		return fmt.Errorf("close store in %s: %w", s.failure.location, closeErr)
	}
	return nil
}
