package loadgen

import (
	"math/bits"
	"time"
)

// Histogram counts latencies in log-linear buckets. Each power of two of nanoseconds has 32 buckets, so a quantile
// is accurate to 3 %.
type Histogram struct {
	count   int
	buckets [(64 - subBits) << subBits]uint64
}

const subBits = 5 // 32 buckets per power of two

func (h *Histogram) Add(d time.Duration) {
	h.count++
	h.buckets[bucketOf(uint64(max(d, 0)))]++
}

func (h *Histogram) Merge(other *Histogram) {
	if other.count == 0 {
		return
	}
	h.count += other.count
	for i, n := range other.buckets {
		h.buckets[i] += n
	}
}

func (h *Histogram) Count() int { return h.count }

// Quantile returns the upper bound of the bucket with the q-quantile, or 0 if the histogram is empty.
func (h *Histogram) Quantile(q float64) time.Duration {
	var seen uint64
	for i, n := range h.buckets {
		seen += n
		if n > 0 && float64(seen) >= q*float64(h.count) {
			return time.Duration(bucketFloor(i + 1))
		}
	}
	return 0
}

// bucketOf returns the bucket of a latency in nanoseconds.
func bucketOf(ns uint64) int {
	shift := max(bits.Len64(ns)-subBits-1, 0)
	return shift<<subBits + int(ns>>shift)
}

// bucketFloor returns the smallest latency of a bucket.
func bucketFloor(bucket int) uint64 {
	shift := max(bucket>>subBits-1, 0)
	return uint64(bucket-shift<<subBits) << shift
}
