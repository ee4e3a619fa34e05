package host

import (
	"errors"
	"sync/atomic"
	"time"

	"pipelinedht/partition/health"
	"pipelinedht/partition/storage"
)

// maxHungTicks is how long a write or a read may take: 10 s. It counts ticks, because none occur while the process is
// stopped or the machine sleeps. So such a pause is not mistaken for a hung disk.
const maxHungTicks = 108

const diskHungAdvice = "the disk hangs; the data are not damaged: see the system's log, and start the node again once the disk works"

// These errors are fatal. A node that kept running would hold its clients' requests, and the roles that it could not
// give up.
var (
	errDiskHung = errors.New("a write to the store has taken over 10 s: " + diskHungAdvice)
	errReadHung = errors.New("a read from the store has taken over 10 s: " + diskHungAdvice)
)

// diskWatchdog notices that the disk hangs. Only Host.tick uses its fields, except for writes.
type diskWatchdog struct {
	store  *storage.Store
	writes atomic.Uint64 // incremented before and after each write of the committer, so it is odd during one

	// The values at the last tick.
	lastWrites        uint64
	lastStallProgress uint64
	lastReads         storage.ReadProgress

	// For how many ticks the same write, or read, has been running.
	writeTicks int
	readTicks  int
}

// watch calls f, which writes to the store.
func (w *diskWatchdog) watch(f func() error) error {
	w.writes.Add(1)
	defer w.writes.Add(1)
	return f()
}

// tickWrites reports whether there is a write stall, during which compactions make progress. That is no hung disk, and a
// restart would find them just as far behind.
func (w *diskWatchdog) tickWrites() (backpressure bool) {
	writes := w.writes.Load()
	stallProgress := w.store.StallProgress()
	isInSameWrite := writes%2 == 1 && writes == w.lastWrites
	backpressure = stallProgress != w.lastStallProgress
	w.lastWrites = writes
	w.lastStallProgress = stallProgress

	w.writeTicks++
	if !isInSameWrite || backpressure {
		w.writeTicks = 0
	}
	return backpressure
}

// tickReads returns the reads since the last tick.
func (w *diskWatchdog) tickReads() health.Reads {
	last := w.lastReads
	w.lastReads = w.store.ReadProgress()

	w.readTicks++
	if w.lastReads.Generation != last.Generation {
		w.readTicks = 0
	}
	return health.Reads{
		Count:  int(w.lastReads.Count - last.Count),
		Took:   w.lastReads.Took - last.Took,
		Oldest: time.Duration(w.readTicks) * tickInterval,
	}
}

// err returns why the node must stop; nil while the disk works.
func (w *diskWatchdog) err() error {
	switch {
	case w.readTicks >= maxHungTicks:
		return errReadHung
	case w.writeTicks >= maxHungTicks:
		return errDiskHung
	}
	return nil
}
