package host

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

// HungDiskTimeout is how long a write or a read may take while other nodes' disks work. A node that kept running would
// hold its clients' requests, and the roles that it could not give up.
const HungDiskTimeout = 10 * time.Second

// ErrDiskHung is why a node ends that no longer waits for its disk.
var ErrDiskHung = errors.New("the disk hangs: see the system's log, and start the node again once the disk works; " +
	"if it keeps hanging, replace the disk")

// fsyncsPerRaftWrite is the most that a commit of bbolt takes: for a file that grows, for the pages, and for their root.
const fsyncsPerRaftWrite = 3

// diskWatchdog notices that the disk hangs. It counts ticks, because none occur while the process is stopped or the
// machine sleeps. So such a pause is not mistaken for a hung disk. Only Host.tick uses the fields that are not atomic.
type diskWatchdog struct {
	store     *storage.Store
	raftStall func() time.Duration // Config.RaftStall
	writes    atomic.Uint64        // incremented before and after each write of the committer, so it is odd during one
	stall     atomic.Int64         // see Host.DiskStall

	// The values at the last tick.
	lastWrites        uint64
	lastStallProgress uint64
	lastReads         storage.ReadProgress

	// For how long the same write, or read, has been running.
	writeTime time.Duration
	readTime  time.Duration
}

// watch calls f, which writes to the store.
func (w *diskWatchdog) watch(f func() error) error {
	w.writes.Add(1)
	defer w.writes.Add(1)
	return f()
}

// tick returns what the disk has done since the last tick.
func (w *diskWatchdog) tick() (backpressure bool, reads health.Reads, hungSync time.Duration) {
	backpressure = w.tickWrites()
	reads = w.tickReads()
	w.stall.Store(int64(max(w.writeTime, w.readTime)))
	return backpressure, reads, max(w.writeTime, w.raftStall()/fsyncsPerRaftWrite)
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

	w.writeTime += tickInterval
	if !isInSameWrite || backpressure {
		w.writeTime = 0
	}
	return backpressure
}

// tickReads returns the reads since the last tick.
func (w *diskWatchdog) tickReads() health.Reads {
	last := w.lastReads
	w.lastReads = w.store.ReadProgress()

	w.readTime += tickInterval
	if w.lastReads.Generation != last.Generation {
		w.readTime = 0
	}
	return health.Reads{
		Count:  int(w.lastReads.Count - last.Count),
		Took:   w.lastReads.Took - last.Took,
		Oldest: w.readTime,
	}
}

// err says what has hung for HungDiskTimeout; nil if nothing has.
func (w *diskWatchdog) err() error {
	var what string
	switch {
	case w.readTime >= HungDiskTimeout:
		what = "a read from the store"
	case w.writeTime >= HungDiskTimeout:
		what = "a write to the store"
	case w.raftStall() >= HungDiskTimeout:
		what = "a write to Raft's file"
	default:
		return nil
	}
	return fmt.Errorf("%s has taken over %.0f s: %w", what, HungDiskTimeout.Seconds(), ErrDiskHung)
}

// DiskStall returns how long the store's oldest write or read has been running. It stands still during Close.
func (h *Host) DiskStall() time.Duration { return time.Duration(h.committer.watchdog.stall.Load()) }

func (h *Host) otherDisksWork() (work bool) {
	h.core.do(func(core *replica.Node, now health.Instant) { work = core.OtherDisksWork(now) })
	return work
}
