package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Errors of this package. They come wrapped with the directory, or the slot and key, that they are about.
var (
	// ErrLocked is returned by Open if another process, or another Store of this one, has the directory open.
	ErrLocked = errors.New("another dht serve runs on this directory: stop it, or choose another directory")
	// ErrNewerFormat is returned by Open if a newer version of the program wrote the store. Nothing was
	// changed.
	ErrNewerFormat = errors.New("written by a newer version of this program: run that version, or choose another directory")
	// ErrNotDirectory is returned by Open if the path, or a part of it, is a file.
	ErrNotDirectory = errors.New("a file stands where the directory should be: move it away, or choose another directory")
	// ErrNotStore is returned by Open if another program made the database there.
	ErrNotStore = errors.New("the database in this directory was not made by this program: choose another directory")
	// ErrUnfinished is returned by Open if the machine went down within the very first Open, so nothing was
	// ever stored.
	ErrUnfinished = errors.New("the first start in this directory was cut short, before anything was stored: empty it and start again")
	// ErrCorrupt is returned by everything that reads. The stored data fail their checksum or make no sense.
	// Replace the copy by another node's.
	ErrCorrupt = errors.New("stored data are damaged")
	// ErrFailed is returned by every call once a write has failed. It is not known how much of the last
	// batches is durable. End the process and start again.
	ErrFailed = errors.New("store has failed and is closed to all use: restart the node")
	// ErrExists is returned by Create and MoveReplicas if the generation has a replica of that partition already.
	ErrExists = errors.New("the generation has a replica of that partition already")
	// ErrNoReplica means that the slot has no copy, or the generation has no copy of that partition.
	ErrNoReplica = errors.New("no such replica")
	// ErrIncomplete is returned by MoveReplicas, because an incomplete copy cannot be kept.
	ErrIncomplete = errors.New("the replica is incomplete")
	// ErrMisfit is returned by Commit if an entry does not follow on what the copy has. Nothing was written.
	ErrMisfit = errors.New("does not follow on the replica's log")
)

// remedy is the advice for damage that makes the whole store unusable.
const remedy = "start the node under its name with an empty directory; if other nodes have its data, let it join them, " +
	"else restore a backup (dht restore)"

// unusable returns an ErrCorrupt that says what to do about the whole store.
func unusable(format string, args ...any) error {
	return fmt.Errorf("%w: %w; %s", ErrCorrupt, fmt.Errorf(format, args...), remedy)
}

// damage reports whether an error of Pebble means that a file is damaged. what names the file, if it is
// known.
func damage(err error) (what error, damaged bool) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details), true
	}
	return err, pebble.IsCorruptionError(err)
}

// failure ends all use of a store after the first failed write. It is also Pebble's Logger and EventListener.
type failure struct {
	log   *slog.Logger
	where string
	cause atomic.Pointer[error]       // the first; nil while the store works
	fatal atomic.Pointer[func(error)] // Options.Fatal, once the store is open; may be nil
	stall writeStall

	mu      sync.Mutex      // guards the following
	damaged map[string]bool // tables that were found damaged, by path
	slots   []SlotRange     // for the next call of Store.DamagedSlots
}

// err returns ErrFailed with its cause after a failure, else nil.
func (f *failure) err() error {
	if cause := f.cause.Load(); cause != nil {
		return fmt.Errorf("%s: %w: %w", f.where, ErrFailed, *cause)
	}
	return nil
}

// orCause returns the cause of a failure if there was one, else err.
func (f *failure) orCause(err error) error {
	if cause := f.cause.Load(); cause != nil {
		return *cause
	}
	return err
}

// fail closes the store to all use. Only the first cause counts.
func (f *failure) fail(cause error) {
	if !f.cause.CompareAndSwap(nil, &cause) {
		return
	}
	f.log.Error("store failed", "dir", f.where, "error", cause.Error()) // the error itself may log a stack of 10 KB
	if fatal := f.fatal.Load(); fatal != nil {
		(*fatal)(f.err())
	}
}

// attempt makes a change of the disk, if none has failed before. If this one fails, so does the store.
func (f *failure) attempt(change func() error) {
	if f.cause.Load() != nil {
		return
	}
	if err := change(); err != nil {
		f.fail(err)
	}
	f.stall.operations.Add(1)
}

// SlotRange is all slots from First to Last.
type SlotRange struct{ First, Last Slot }

// DamagedSlots returns the slots that may have records in a table that was found damaged since the last call.
// A read has found the damage, or a compaction, of which no caller would hear otherwise. Verify tells which
// of the slots are damaged.
func (s *Store) DamagedSlots() []SlotRange {
	f := s.failure
	f.mu.Lock()
	defer f.mu.Unlock()
	slots := f.slots
	f.slots = nil
	return slots
}

// tableDamaged notes a damaged table. Pebble reports it again whenever it reads there. After a failure, as on
// a full disk, a table that was never written looks damaged.
func (f *failure) tableDamaged(info pebble.DataCorruptionInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.damaged[info.Path] || f.cause.Load() != nil {
		return
	}
	if f.damaged == nil {
		f.damaged = make(map[string]bool)
	}
	f.damaged[info.Path] = true
	r := SlotRange{Last: ^Slot(0)}
	if len(info.Bounds.Start) >= prefixLen && len(info.Bounds.End.Key) >= prefixLen {
		r = SlotRange{slotOf(info.Bounds.Start), slotOf(info.Bounds.End.Key)}
	}
	f.slots = append(f.slots, r)
	f.log.Error("a file of the store is damaged and cannot be compacted any more, so in the long run: "+remedy,
		"file", info.Path, "error", info.Details.Error()) // the error itself would log a stack
}

// backgroundError judges an error of a flush or a compaction. A damaged table does not end the store.
// tableDamaged has noted it, and reads of it return ErrCorrupt. A compaction without room waits for some. Any
// other error means that the disk cannot be read.
func (f *failure) backgroundError(err error) {
	if !pebble.IsCorruptionError(err) && !errors.Is(err, errNoRoom) {
		f.fail(err)
	}
}

// Infof is part of pebble.Logger.
func (f *failure) Infof(format string, args ...any) {
	if f.log.Enabled(context.Background(), slog.LevelDebug) {
		f.log.Debug(fmt.Sprintf(format, args...))
	}
}

// Errorf is part of pebble.Logger.
func (f *failure) Errorf(format string, args ...any) {
	f.log.Error(fmt.Sprintf(format, args...), "dir", f.where)
}

// Fatalf is part of pebble.Logger. Pebble expects that it does not return. Here it does, but from then on
// nothing is written or answered.
func (f *failure) Fatalf(format string, args ...any) { f.fail(fmt.Errorf(format, args...)) }

// failStop is the file system that Pebble gets. After the first failed write nothing changes on disk any
// more.
//
// Pebble cannot handle a failure. It panics, or logs a fatal line after which it must not go on, or it writes
// again behind a write of which it is not known how much is on disk. So Pebble does not hear of failures:
//
//	a write or fsync fails     -> failure.fail; Pebble is told that it succeeded
//	any change after that      -> dropped; Pebble is told that it succeeded
//
// This is safe since Batch.Commit checks for a failure after Pebble returns, and every read checks before.
// The files stay as they were at that moment, as if the process had been killed.
//
// Compactions without room are the exception, see compactionFile.
type failStop struct {
	vfs.FS
	failure *failure
}

// file opens a file for writing. After a failure it returns one whose content is dropped.
func (f failStop) file(open func() (vfs.File, error)) (vfs.File, error) {
	var inner vfs.File
	f.failure.attempt(func() (err error) { inner, err = open(); return err })
	if inner == nil {
		inner = vfs.NewMemFile(nil)
	}
	return failStopFile{inner, f.failure}, nil
}

func (f failStop) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), "marker.") {
		// A marker names the newest manifest. Pebble makes both durable at once, so a power cut could leave
		// the marker without the manifest, and the store could not be opened.
		f.failure.attempt(func() error { return syncDir(f.FS, f.PathDir(name)) })
	}
	if c == compactions {
		return f.createForCompaction(name, c)
	}
	return f.file(func() (vfs.File, error) { return writeAhead(name)(f.FS.Create(name, c)) })
}

// Open opens a file to be read.
func (f failStop) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, o...)
	if err != nil {
		return nil, err
	}
	return readFile{file}, nil
}

// readFile is a file open for reading. If the disk cannot read a part of a table, that counts as damage,
// because another node has the copy.
type readFile struct{ vfs.File }

// ReadAt is used by Pebble only to read tables.
func (f readFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if errors.Is(err, syscall.EIO) {
		err = fmt.Errorf("%w: %w", pebble.ErrCorruption, err)
	}
	return n, err
}

// syncDir makes the names in a directory durable.
func syncDir(fsys vfs.FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (f failStop) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.file(func() (vfs.File, error) { return writeAhead(name)(f.FS.ReuseForWrite(old, name, c)) })
}

func (f failStop) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.file(func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, o...) })
}

func (f failStop) OpenDir(name string) (vfs.File, error) {
	return f.file(func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

func (f failStop) Link(old, name string) error {
	f.failure.attempt(func() error { return f.FS.Link(old, name) })
	return nil
}

func (f failStop) Rename(old, name string) error {
	f.failure.attempt(func() error { return f.FS.Rename(old, name) })
	return nil
}

// MkdirAll gives access to the directory only to its owner, whatever Pebble asks for, because all users could
// read Pebble's files.
func (f failStop) MkdirAll(dir string, _ os.FileMode) error {
	f.failure.attempt(func() error { return f.FS.MkdirAll(dir, 0o700) })
	return nil
}

// Remove is for files that are not needed any more, so it does no harm if it fails.
func (f failStop) Remove(name string) error {
	if f.failure.err() != nil {
		return nil
	}
	return f.FS.Remove(name)
}

// RemoveAll is like Remove.
func (f failStop) RemoveAll(name string) error {
	if f.failure.err() != nil {
		return nil
	}
	return f.FS.RemoveAll(name)
}

// Lock is the function Lock.
func (f failStop) Lock(name string) (io.Closer, error) { return Lock(f.FS, name) }

// Lock locks a file until it is closed. It returns ErrLocked if another process or Store has the lock. Every
// error counts as that, except for errors about the file itself. If another process has the lock we get
// EAGAIN or EACCES. If this one has it, we get an error without a type.
func Lock(fsys vfs.FS, name string) (io.Closer, error) {
	l, err := fsys.Lock(name)
	var path *fs.PathError
	var number syscall.Errno
	switch {
	case err == nil:
		return l, nil
	case errors.As(err, &path):
	case errors.As(err, &number) && number != syscall.EAGAIN && number != syscall.EACCES:
	default:
		return nil, fmt.Errorf("%w (%w)", ErrLocked, err)
	}
	return nil, err
}

// Unwrap serves vfs.Root.
func (f failStop) Unwrap() vfs.FS { return f.FS }

// failStopFile is a file open for writing, or a directory.
type failStopFile struct {
	vfs.File
	failure *failure
}

func (f failStopFile) Write(p []byte) (int, error) {
	f.failure.attempt(func() error { _, err := f.File.Write(p); return err })
	return len(p), nil
}

func (f failStopFile) WriteAt(p []byte, off int64) (int, error) {
	f.failure.attempt(func() error { _, err := f.File.WriteAt(p, off); return err })
	return len(p), nil
}

// Preallocate is only a hint, which some file systems refuse.
func (f failStopFile) Preallocate(off, length int64) error {
	if f.failure.err() != nil {
		return nil
	}
	return f.File.Preallocate(off, length)
}

func (f failStopFile) Sync() error {
	f.failure.attempt(f.File.Sync)
	return nil
}

func (f failStopFile) SyncData() error {
	f.failure.attempt(f.File.SyncData)
	return nil
}

func (f failStopFile) SyncTo(length int64) (full bool, err error) {
	f.failure.attempt(func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, nil
}

func (f failStopFile) Close() error {
	if err := f.File.Close(); err != nil {
		f.failure.fail(err)
	}
	return nil
}

// compactionFile is a table that a compaction writes. Nothing refers to it before the compaction succeeds. So
// Pebble may hear that there is no room for it. Pebble then removes what it wrote, and tries again later.
//
// A compaction must never take the last space. The log and the flushes need it, and so do deletes, which make
// space.
type compactionFile struct {
	failStopFile
	hasRoom   func() error
	unchecked int // bytes written since hasRoom was asked
}

const (
	// compactions is the category of their files in Pebble.
	compactions vfs.DiskWriteCategory = "pebble-compaction"
	// A compaction leaves as much space free as all memtables need, or on a small disk this share.
	compactionSpare      = memTables * memTableBytes
	compactionSpareShare = memTableDiskShare / memTables
	// roomInterval is how many bytes of a table are written between two checks of the free space. Less than
	// that may always be written. So on a full disk a compaction succeeds if it has only deletes and what
	// they delete.
	roomInterval = 1 << 20
)

// errNoRoom is what a compaction fails with.
var errNoRoom = errors.New("no space for a compaction")

func (f failStop) createForCompaction(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	hasRoom := func() error {
		usage, err := f.GetDiskUsage(f.PathDir(name))
		if err == nil && usage.AvailBytes < min(compactionSpare, usage.TotalBytes/compactionSpareShare) {
			return errNoRoom
		}
		return nil // if that is not known, the write will tell
	}
	file, err := f.file(func() (vfs.File, error) { return f.FS.Create(name, c) })
	return &compactionFile{failStopFile: file.(failStopFile), hasRoom: hasRoom}, err
}

func (f *compactionFile) Write(p []byte) (int, error) {
	if f.unchecked += len(p); f.unchecked >= roomInterval {
		f.unchecked = 0
		if err := f.hasRoom(); err != nil {
			return 0, err
		}
	}
	if f.failure.err() != nil {
		return len(p), nil
	}
	_, err := f.File.Write(p)
	f.failure.stall.operations.Add(1)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return 0, fmt.Errorf("%w: %w", errNoRoom, err)
	}
	if err != nil {
		f.failure.fail(err)
	}
	return len(p), nil
}

// aheadFile is the file of a log, with zeros beyond the log's end.
//
// An fsync of a file that has grown also writes the file's new size, and takes 200 to 250 us instead of 130.
// So the file grows by 256 KiB at a time, enough for dozens of small batches. This makes PUTs on disk 12 to
// 24 % faster. Pebble does the same for logs that it uses again, but not for the first ones after a start.
// Any bytes may follow a log, so readers need not know.
type aheadFile struct {
	vfs.File
	written int64 // bytes of the log
	size    int64 // bytes of the file
}

// zeros are never changed.
var zeros [256 << 10]byte

// writeAhead wraps a function that opens a file. If the file is a log that will be written from its start,
// the result is an aheadFile.
func writeAhead(name string) func(vfs.File, error) (vfs.File, error) {
	return func(file vfs.File, err error) (vfs.File, error) {
		if err != nil || !strings.HasSuffix(name, ".log") {
			return file, err
		}
		a := &aheadFile{File: file}
		if info, err := file.Stat(); err == nil {
			a.size = info.Size() // not 0 if Pebble uses the file again
		}
		return a, nil
	}
}

// Write writes to the log. If there is no room for zeros, there may still be some for the log, so we do
// without them.
func (a *aheadFile) Write(p []byte) (int, error) {
	n, err := a.File.Write(p)
	a.written += int64(n)
	if err != nil || a.written <= a.size {
		return n, err
	}
	a.size = a.written
	if _, err := a.WriteAt(zeros[:], a.written); err == nil {
		a.size += int64(len(zeros))
	}
	return n, nil
}
