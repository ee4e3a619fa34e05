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

// HungDiskTimeout is how long a disk read or write may take before the node exits, provided that other nodes' disks
// work. A node that kept running would block its clients' requests, and keep the roles that it cannot hand over.
const HungDiskTimeout = 10 * time.Second

// ErrDiskHung is the fatal error of a node whose disk has not responded within HungDiskTimeout.
var ErrDiskHung = errors.New("the disk hangs: see the system's log, and start the node again once the disk works; " +
	"if it keeps hanging, replace the disk, and keep the old one until dht status says that the cluster is healthy")

// fsyncsPerRaftWrite is the maximum number of fsyncs in a bbolt commit: one each for growing the file, the data pages
// and the meta page.
const fsyncsPerRaftWrite = 3

// diskWatchdog detects a hung disk. It measures time by counting ticks, which do not occur while the process is stopped
// or the machine sleeps, so such a pause is not mistaken for a hang. Only Host.tick uses the non-atomic fields.
type diskWatchdog struct {
	store     *storage.Store
	raftStall func() time.Duration // duration of the running write to Raft's file
	writes    atomic.Uint64        // incremented before and after each write of the committer, so it is odd during one
	stall     atomic.Int64         // the time.Duration that Host.DiskStall returns

	// The values at the last tick.
	lastWrites        uint64
	lastStallProgress uint64
	lastReads         storage.ReadProgress

	// How long the current write and the oldest read have been running.
	writeTime time.Duration
	readTime  time.Duration
}

// watch calls f, which writes to the store, and marks the write as running so that tick can detect a hang.
func (w *diskWatchdog) watch(f func() error) error {
	w.writes.Add(1)
	defer w.writes.Add(1)
	return f()
}

// tick samples the disk. It returns whether compactions are delaying writes, the reads since the last tick, and how
// long the slowest current fsync has been running.
func (w *diskWatchdog) tick() (backpressure bool, reads health.Reads, hungSync time.Duration) {
	backpressure = w.tickWrites()
	reads = w.tickReads()
	w.stall.Store(int64(max(w.writeTime, w.readTime)))
	return backpressure, reads, max(w.writeTime, w.raftStall()/fsyncsPerRaftWrite)
}

// tickWrites updates writeTime, and reports whether Pebble is stalling writes while its compactions make progress. Such
// a stall does not count as a hung disk, and a restart would not help.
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

// err returns an ErrDiskHung naming the operation that has exceeded HungDiskTimeout, or nil if none has.
func (w *diskWatchdog) err() error {
	var what string
	switch {
	case w.readTime >= HungDiskTimeout:
		what = "a read from the store"
	case w.writeTime >= HungDiskTimeout:
		what = "a write to the store"
	case w.raftStall() >= HungDiskTimeout:
		what = "a write to the Raft log (raft.db)"
	default:
		return nil
	}
	return fmt.Errorf("%s has taken over %.0f s: %w", what, HungDiskTimeout.Seconds(), ErrDiskHung)
}

// DiskStall returns how long the store's oldest write or read has been running. The value is not updated during Close.
func (h *Host) DiskStall() time.Duration { return time.Duration(h.committer.watchdog.stall.Load()) }

func (h *Host) otherDisksWork() (work bool) {
	h.core.do(func(core *replica.Node, now health.Instant) { work = core.OtherDisksWork(now) })
	return work
}
