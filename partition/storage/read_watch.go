package storage

import (
	"sync/atomic"
	"time"
)

// readWatch times the reads from the store's files, so that a disk is noticed whose reads hang while its writes work.
//
// It keeps no list of the reads in flight. Each belongs to one of two generations, and a new generation begins only
// when the one before the current has ended. So the generation stands still for as long as any read hangs.
type readWatch struct {
	generation atomic.Uint64
	running    [2]atomic.Int64 // by the parity of the generation
	count      atomic.Int64
	took       atomic.Int64 // in nanoseconds
}

// watchedRead is a read in flight.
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

// endUntimed is end for a large read that no client waits for. Its time would make a good disk look slow.
func (w *readWatch) endUntimed(read watchedRead) { read.running.Add(-1) }

// ReadProgress describes the reads from the store's files since it was opened.
type ReadProgress struct {
	Count int64         // that have finished
	Took  time.Duration // in total
	// Generation rises with each call of Store.ReadProgress, unless a read from before its last rise is still running.
	Generation uint64
}

// ReadProgress never blocks.
func (s *Store) ReadProgress() ReadProgress {
	w := &s.failure.reads
	current := w.generation.Load()
	if w.running[(current+1)%2].Load() == 0 {
		w.generation.CompareAndSwap(current, current+1)
	}
	return ReadProgress{Count: w.count.Load(), Took: time.Duration(w.took.Load()), Generation: w.generation.Load()}
}
