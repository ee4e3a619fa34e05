package host

import (
	"sync"
	"sync/atomic"
	"time"
)

// In a store much larger than its cache, each key costs a disk read. A cloud disk takes a millisecond per read, but
// serves many reads in parallel. The helpers in this file let loops over keys read concurrently.

const (
	// readConcurrency is how many reads of one request or loop wait for the disk at the same time.
	readConcurrency = 8
	// cacheMissLatency is the duration from which a read is assumed to have missed the caches.
	cacheMissLatency = 200 * time.Microsecond
	// prefetchSteps is the maximum number of keys to prefetch at once. Their blocks fit easily in the smallest block
	// cache.
	prefetchSteps = 64
)

// readConcurrently calls read(i) for i in [0, n), using up to readers goroutines including the caller's.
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

// readAll calls read(i) for i in [0, n). It reads sequentially, using one processor, while reads hit the cache, and
// concurrently after a slow read.
func readAll(n int, read func(i int)) {
	for next := 0; next < n; {
		start := time.Now()
		read(next)
		next++

		if time.Since(start) >= cacheMissLatency {
			count := min(n-next, prefetchSteps)
			readConcurrently(count, readConcurrency, func(i int) { read(next + i) })
			next += count
		}
	}
}

// prefetcher warms the cache for a loop that must process its keys in order or may stop early. It prefetches only after
// a slow iteration, so a loop over cached keys pays just one clock reading per iteration.
type prefetcher struct {
	stepStart time.Time
	ahead     int // number of upcoming iterations that are already prefetched
}

// step must be called at the start of each iteration. remaining is the number of iterations left, including the current
// one. step may call read concurrently with offsets from the current iteration, starting at 0.
func (p *prefetcher) step(remaining int, read func(ahead int)) {
	now := time.Now()
	hasWaited := !p.stepStart.IsZero() && now.Sub(p.stepStart) >= cacheMissLatency
	if p.ahead == 0 && hasWaited {
		p.ahead = min(remaining, prefetchSteps)
		readConcurrently(p.ahead, readConcurrency, read)
	}

	p.ahead = max(p.ahead-1, 0)
	p.stepStart = now
}
