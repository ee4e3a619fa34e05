package health

import (
	"slices"
	"time"
)

// LatencyBucket is a latency on a logarithmic scale: 1 is below 10 ms, and each further bucket is about three times as
// long. 0 is unknown. Heartbeats carry it in three bits.
type LatencyBucket uint8

var bucketBounds = [...]time.Duration{
	10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second,
}

const (
	tenfold LatencyBucket = 3 // buckets between a latency and a tenth of it

	minSlowDisk LatencyBucket = 4 // a store that takes less than 100 ms is never slow
	minSlowPath LatencyBucket = 5 // a network that takes less than 300 ms is never slow
)

func bucketOf(took time.Duration) LatencyBucket {
	bucket := LatencyBucket(1)
	for _, bound := range bucketBounds {
		if took >= bound {
			bucket++
		}
	}
	return bucket
}

// latencies holds the most recent samples of one latency.
type latencies struct {
	last  [5]time.Duration
	count int
}

func (l *latencies) add(took time.Duration) {
	l.last[l.count%len(l.last)] = took
	l.count++
}

// median returns the median, which ignores one or two outliers. It is unknown before the third sample.
func (l *latencies) median() LatencyBucket {
	last := l.last
	known := last[:min(l.count, len(last))]
	if len(known) < 3 {
		return 0
	}
	slices.Sort(known)
	return bucketOf(known[len(known)/2])
}

// histogram counts nodes by LatencyBucket.
type histogram [len(bucketBounds) + 2]int

// mostAreTenfoldFaster reports whether most nodes with a known latency take a tenth of this one, or less.
func (h *histogram) mostAreTenfoldFaster(latency LatencyBucket) bool {
	known, faster := 0, 0
	for i, count := range h[1:] {
		known += count
		if LatencyBucket(i+1)+tenfold <= latency {
			faster += count
		}
	}
	return 2*faster > known
}
