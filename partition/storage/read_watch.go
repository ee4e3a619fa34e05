package storage

import (
	"sync/atomic"
	"time"
)

// readWatch times the reads from the store's files, to detect a disk whose reads hang while its writes still work.
//
// Instead of listing the reads in flight, it counts them in two generations, the current and the previous. A new
// generation starts only when all reads of the previous generation have finished, so a hung read stops the generation
// from advancing.
type readWatch struct {
	generation atomic.Uint64
	running    [2]atomic.Int64 // reads in flight, indexed by generation%2
	count      atomic.Int64
	took       atomic.Int64 // in nanoseconds
}

type watchedRead struct {
	running *atomic.Int64
	start   time.Time
}

func (w *readWatch) begin() watchedRead {
	running := &w.running[w.generation.Load()%2]
	running.Add(1)
	return watchedRead{running, time.Now()}
}

func (w *readWatch) end(read watchedRead) {
	w.took.Add(int64(time.Since(read.start)))
	w.count.Add(1)
	w.endUntimed(read)
}

// endUntimed is like end, but does not record the duration. It is for large background reads, which would make a
// healthy disk look slow.
func (w *readWatch) endUntimed(read watchedRead) { read.running.Add(-1) }

// ReadProgress describes the reads from the store's files since it was opened.
type ReadProgress struct {
	Count int64         // number of finished reads
	Took  time.Duration // total duration of the finished reads
	// Generation increases with each call of Store.ReadProgress, unless a read that started before the last increase is
	// still running. A Generation that stops increasing indicates a hung read.
	Generation uint64
}

// ReadProgress returns statistics on the store's file reads. It never blocks.
func (s *Store) ReadProgress() ReadProgress {
	w := &s.failure.reads
	current := w.generation.Load()
	if w.running[(current+1)%2].Load() == 0 {
		w.generation.CompareAndSwap(current, current+1)
	}
	return ReadProgress{Count: w.count.Load(), Took: time.Duration(w.took.Load()), Generation: w.generation.Load()}
}
