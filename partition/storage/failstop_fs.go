package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS is the file system that Pebble gets. After the first failed write, nothing on disk changes any more.
//
// Pebble cannot recover from a write error. It panics, or logs a fatal error after which it must not continue, or
// appends behind a write that may be only partly on disk. So write errors are hidden from Pebble:
//
//	a write or fsync fails     -> failure.fail; Pebble sees success
//	any change after that      -> dropped; Pebble sees success
//
// This is safe because Batch.Commit checks for a failure after Pebble returns, and every read checks before it starts.
// The files stay as they were at that moment, as if the process had been killed.
//
// The exception is a compaction that runs out of space; see compactionFile.
type failStopFS struct {
	vfs.FS
	failure *failure
}

// openForWrite wraps the file that open returns. After a failure it returns a dummy that discards all writes.
func (f failStopFS) openForWrite(open func() (vfs.File, error)) (vfs.File, error) {
	f.failure.checkPath()
	var inner vfs.File
	f.failure.tryWrite(func() (err error) { inner, err = open(); return err })
	if inner == nil {
		inner = vfs.NewMemFile(nil)
	}
	return failStopFile{inner, f.failure}, nil
}

func (f failStopFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), "marker.") {
		// A marker names the current manifest. Pebble syncs both directory entries at once, so a power loss could
		// leave the marker without the manifest, and the store could not be opened.
		f.failure.tryWrite(func() error { return syncDir(f.FS, f.PathDir(name)) })
	}
	if strings.HasPrefix(f.PathBase(name), manifestPrefix) {
		return f.openForWrite(func() (vfs.File, error) { return f.createManifest(name, c) })
	}
	if c == compactionCategory {
		return bufferTable(f.createForCompaction(name, c))
	}
	if c == flushCategory {
		return bufferTable(f.openForWrite(func() (vfs.File, error) { return f.FS.Create(name, c) }))
	}
	return f.openForWrite(func() (vfs.File, error) { return f.wrapIfWAL(name)(f.FS.Create(name, c)) })
}

func (f failStopFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	watch := &f.failure.reads
	defer watch.end(watch.begin())

	file, err := f.FS.Open(name, o...)
	if err != nil {
		return nil, err
	}
	return readFile{file, name, f.failure}, nil
}

// readFile wraps a file that Pebble reads, to time its reads and retry media errors.
type readFile struct {
	vfs.File
	path    string
	failure *failure
}

// ReadAt retries media errors, and reports a persistent error as corruption. Pebble calls it only for sstables.
func (f readFile) ReadAt(p []byte, off int64) (n int, err error) {
	watch := &f.failure.reads
	defer watch.end(watch.begin())

	err = f.failure.damage.retryRead(f.path, readRetryTimeout, func() error {
		n, err = f.File.ReadAt(p, off)
		return err
	})
	if err == nil {
		return n, nil
	}

	err = blockReadError(off, len(p), err)
	if !pebble.IsCorruptionError(err) { // onTableCorruption handles corruption errors
		f.failure.abortExcise(err)
	}
	return n, err
}

// blockReadError converts an unreadable sector or an unexpected end of file into a corruption error. Corruption does
// not fail the store, because the affected replicas can be replaced from other nodes.
func blockReadError(off int64, length int, err error) error {
	if isBadSector(err) || errors.Is(err, io.EOF) {
		return badBlockError(off, length, err)
	}
	return err
}

// badBlockError returns a corruption error that names the block in Pebble's format, so that blockInError matches it. It
// does not wrap cause, because a reader could mistake a wrapped io.EOF for the normal end of the file.
func badBlockError(off int64, length int, cause error) error {
	return fmt.Errorf("%w: block %d/%d: %v", pebble.ErrCorruption, off, length, cause)
}

func syncDir(fsys vfs.FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func (f failStopFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.openForWrite(func() (vfs.File, error) {
		removeWALWitness(f.FS, old) // Pebble reuses nothing but WALs
		return f.wrapIfWAL(name)(f.FS.ReuseForWrite(old, name, c))
	})
}

func (f failStopFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.openForWrite(func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, o...) })
}

func (f failStopFS) OpenDir(name string) (vfs.File, error) {
	return f.openForWrite(func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

func (f failStopFS) Link(old, name string) error {
	f.failure.checkPath()
	f.failure.tryWrite(func() error { return f.FS.Link(old, name) })
	return nil
}

func (f failStopFS) Rename(old, name string) error {
	f.failure.checkPath()
	f.failure.tryWrite(func() error { return f.FS.Rename(old, name) })
	return nil
}

// MkdirAll restricts the directory to its owner, whatever mode Pebble passes, because Pebble's files are
// world-readable.
func (f failStopFS) MkdirAll(dir string, _ os.FileMode) error {
	f.failure.tryWrite(func() error { return f.FS.MkdirAll(dir, 0o700) })
	return nil
}

// Remove passes its error on instead of failing the store: an obsolete file that stays does no harm.
func (f failStopFS) Remove(name string) error {
	f.failure.checkPath()
	if f.failure.err() != nil {
		return nil
	}

	if isWAL(name) {
		removeWALWitness(f.FS, name)
	}
	return f.FS.Remove(name)
}

// RemoveAll passes its error on instead of failing the store, because leftover files do no harm.
func (f failStopFS) RemoveAll(name string) error {
	f.failure.checkPath()
	if f.failure.err() != nil {
		return nil
	}
	return f.FS.RemoveAll(name)
}

func (f failStopFS) Lock(name string) (io.Closer, error) {
	lock, err := Lock(f.FS, name)
	if err == nil {
		f.failure.watchLock(f.FS, name)
	}
	return lock, err
}

// Unwrap is used by vfs.Root.
func (f failStopFS) Unwrap() vfs.FS { return f.FS }

// failStopFile wraps a writable file or a directory. A write or sync error fails the store, and is hidden from Pebble.
type failStopFile struct {
	vfs.File
	failure *failure
}

func (f failStopFile) Write(p []byte) (int, error) {
	f.failure.tryWrite(func() error { _, err := f.File.Write(p); return err })
	return len(p), nil
}

func (f failStopFile) WriteAt(p []byte, off int64) (int, error) {
	f.failure.tryWrite(func() error { _, err := f.File.WriteAt(p, off); return err })
	return len(p), nil
}

// Preallocate does not fail the store: it is only a hint, which some file systems reject.
func (f failStopFile) Preallocate(off, length int64) error {
	if f.failure.err() != nil {
		return nil
	}
	return f.File.Preallocate(off, length)
}

func (f failStopFile) Sync() error {
	f.failure.tryWrite(f.File.Sync)
	return nil
}

func (f failStopFile) SyncData() error {
	f.failure.tryWrite(f.File.SyncData)
	return nil
}

func (f failStopFile) SyncTo(length int64) (full bool, err error) {
	f.failure.tryWrite(func() (err error) { full, err = f.File.SyncTo(length); return err })
	return full, nil
}

func (f failStopFile) Close() error {
	if err := f.File.Close(); err != nil {
		f.failure.fail(err)
	}
	return nil
}
