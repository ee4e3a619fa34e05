package host

import (
	"sync"
	"sync/atomic"
	"time"
)

// In a store far larger than its cache, each key costs a read of the disk. A cloud disk takes a millisecond for one,
// but serves many at a time. So no loop reads its keys in turn.

const (
	// readConcurrency is how many reads of one request or loop wait for the disk at the same time.
	readConcurrency = 8
	// coldStep is longer than a step of a loop takes if it reads from a cache.
	coldStep = 200 * time.Microsecond
	// prefetchSteps keeps what is read ahead well within the smallest block cache.
	prefetchSteps = 64
)

// readConcurrently calls read for 0 to n-1 from that many goroutines, of which the caller's is one.
func readConcurrently(n, readers int, read func(i int)) {
	var taken atomic.Int64
	work := func() {
		for i := int(taken.Add(1)); i <= n; i = int(taken.Add(1)) {
			read(i - 1)
		}
	}

	var others sync.WaitGroup
	for range min(readers, n) - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
}

// readAll calls read for 0 to n-1: in turn while a cache serves them, which takes only one core, and otherwise
// concurrently.
func readAll(n int, read func(i int)) {
	for next := 0; next < n; {
		start := time.Now()
		read(next)
		next++

		if time.Since(start) >= coldStep {
			count := min(n-next, prefetchSteps)
			readConcurrently(count, readConcurrency, func(i int) { read(next + i) })
			next += count
		}
	}
}

// prefetcher reads ahead for a loop that must take its keys in order, or may end early. It acts only after a step has
// waited, so a loop over cached keys pays nothing but a reading of the clock.
type prefetcher struct {
	stepStart time.Time
	ahead     int // steps whose reads are done
}

// step begins a step, of which that many remain. It may call read for this one, 0, and some that follow.
func (p *prefetcher) step(remaining int, read func(ahead int)) {
	now := time.Now()
	hasWaited := !p.stepStart.IsZero() && now.Sub(p.stepStart) >= coldStep
	if p.ahead == 0 && hasWaited {
		p.ahead = min(remaining, prefetchSteps)
		readConcurrently(p.ahead, readConcurrency, read)
	}

	p.ahead = max(p.ahead-1, 0)
	p.stepStart = now
}
