// Package latency records where time is spent: a Histogram aggregates many operations, and a Trace covers one request.
// Both are only for reporting.
package latency

import (
	"sync/atomic"
	"time"
)

// Bounds are the upper bounds of the buckets, in seconds. They range from a local read to a request that timed out.
var Bounds = [...]float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

// Histogram counts durations. The zero value is ready, and safe for concurrent use.
type Histogram struct {
	buckets [len(Bounds) + 1]atomic.Uint64
	micros  atomic.Int64 // nanoseconds would overflow within weeks under large batches
}

func (h *Histogram) Observe(took time.Duration) {
	seconds := took.Seconds()
	i := 0
	for i < len(Bounds) && seconds > Bounds[i] {
		i++
	}
	h.buckets[i].Add(1)
	h.micros.Add(took.Microseconds())
}

// Counts is the content of a Histogram.
type Counts struct {
	Seconds float64  `json:"seconds"` // the sum of all durations
	Buckets []uint64 `json:"buckets"` // one count for each of Bounds, plus an overflow bucket
}

func (h *Histogram) Counts() Counts {
	c := Counts{Seconds: float64(h.micros.Load()) / 1e6, Buckets: make([]uint64, len(h.buckets))}
	for i := range h.buckets {
		c.Buckets[i] = h.buckets[i].Load()
	}
	return c
}

// Cumulative returns the total count and the cumulative count for each bound, as Prometheus expects.
func (c Counts) Cumulative() (total uint64, upTo map[float64]uint64) {
	upTo = make(map[float64]uint64)
	for i, count := range c.Buckets {
		total += count
		if i < len(Bounds) {
			upTo[Bounds[i]] = total
		}
	}
	return total, upTo
}
