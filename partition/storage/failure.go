package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// failure ends all use of a store after the first failed write. It is also Pebble's Logger and EventListener.
type failure struct {
	log      *slog.Logger
	location string
	cause    atomic.Pointer[error]       // the first; nil while the store works
	fatal    atomic.Pointer[func(error)] // Options.Fatal, once the store is open; may be nil
	stall    writeStall

	mu            sync.Mutex      // guards the following
	corruptTables map[string]bool // tables that were found damaged, by path
	corruptSlots  []SlotRange     // for the next call of Store.DamagedSlots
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

// fail closes the store to all use. Only the first cause counts.
func (f *failure) fail(cause error) {
	if !f.cause.CompareAndSwap(nil, &cause) {
		return
	}
	f.log.Error("store failed", "dir", f.location, "error", cause.Error()) // the error itself may log a stack of 10 KB
	if fatal := f.fatal.Load(); fatal != nil {
		(*fatal)(f.err())
	}
}

// tryWrite makes a change of the disk, if none has failed before. If this one fails, so does the store.
func (f *failure) tryWrite(change func() error) {
	if f.cause.Load() != nil {
		return
	}
	if err := change(); err != nil {
		f.fail(err)
	}
	f.stall.diskOps.Add(1)
}

// backgroundError judges an error of a flush or a compaction. A damaged table does not end the store.
// tableDamaged has noted it, and reads of it return ErrCorrupt. A compaction without room waits for some. Any
// other error means that the disk cannot be read.
func (f *failure) backgroundError(err error) {
	if !pebble.IsCorruptionError(err) && !errors.Is(err, errNoCompactionSpace) {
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
	f.log.Error(fmt.Sprintf(format, args...), "dir", f.location)
}

// Fatalf is part of pebble.Logger. Pebble expects that it does not return. Here it does, but from then on
// nothing is written or answered.
func (f *failure) Fatalf(format string, args ...any) { f.fail(fmt.Errorf(format, args...)) }
