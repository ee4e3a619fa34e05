package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// failure is the latch that makes a store fail-stop: once a write has failed, every call returns ErrFailed. It is also
// Pebble's Logger and receives Pebble's events.
type failure struct {
	log      *slog.Logger
	location string
	cause    atomic.Pointer[error]       // the first error; nil while the store works
	fatal    atomic.Pointer[func(error)] // Options.Fatal, once the store is open; may be nil
	stall    writeStall
	lock     atomic.Pointer[heldLock] // for checkPath; nil if there is nothing to check
	reads    readWatch

	damage    knownCorruption
	excisions excisions
	witness   atomic.Pointer[manifestWitness] // synced length of the current manifest; nil before the first fsync
	wal       atomic.Pointer[preallocatedWAL] // the current WAL
}

// err returns ErrFailed with its cause after a failure, else nil.
func (f *failure) err() error {
	if cause := f.cause.Load(); cause != nil {
		return fmt.Errorf("%s: %w: %w", f.location, ErrFailed, *cause)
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

// fail stops the store for good. Only the first cause is kept.
func (f *failure) fail(cause error) {
	if !f.cause.CompareAndSwap(nil, &cause) {
		return
	}
	f.log.Error("store failed", "dir", f.location, "error", cause.Error()) // the error value may log 10 KB of stack trace
	if fatal := f.fatal.Load(); fatal != nil {
		(*fatal)(f.err())
	}
}

// tryWrite runs an operation that modifies the disk, unless the store has failed. An error fails the store.
func (f *failure) tryWrite(change func() error) {
	if f.cause.Load() != nil {
		return
	}
	if err := change(); err != nil {
		f.fail(err)
	}
	f.stall.diskOps.Add(1)
}

// onBackgroundError fails the store after a flush or compaction error, which normally means that the disk is
// unreadable. There are two exceptions: a corrupt sstable, which onTableCorruption has already recorded, and a
// compaction that ran out of space, which Pebble retries.
func (f *failure) onBackgroundError(err error) {
	if !pebble.IsCorruptionError(err) && !errors.Is(err, errNoCompactionSpace) {
		f.fail(err)
	}
}

// Infof implements pebble.Logger.
func (f *failure) Infof(format string, args ...any) {
	if f.log.Enabled(context.Background(), slog.LevelDebug) {
		f.log.Debug(fmt.Sprintf(format, args...))
	}
}

// Errorf implements pebble.Logger.
func (f *failure) Errorf(format string, args ...any) {
	f.log.Error(fmt.Sprintf(format, args...), "dir", f.location)
}

// Fatalf implements pebble.Logger. Pebble expects it not to return. Returning is safe here, because a failed store
// neither writes nor serves reads.
func (f *failure) Fatalf(format string, args ...any) { f.fail(fmt.Errorf(format, args...)) }
