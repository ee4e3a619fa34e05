package health

import "time"

// LatencyBucket is a latency on a logarithmic scale: 1 is below 10 ms, and each further bucket is about three times as
// long. 0 is unknown. Heartbeats carry it in three bits.
type LatencyBucket uint8

var bucketBounds = [...]time.Duration{
	10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second,
}

// bucketOf returns the bucket of a latency. Zero stands for an unknown one.
func bucketOf(took time.Duration) LatencyBucket {
	if took == 0 {
		return 0
	}

	bucket := LatencyBucket(1)
	for _, bound := range bucketBounds {
		if took >= bound {
			bucket++
		}
	}
	return bucket
}

// typical returns a latency in the middle of the bucket; zero if it is unknown.
func (b LatencyBucket) typical() time.Duration {
	switch b {
	case 0:
		return 0
	case 1:
		return bucketBounds[0] / 4
	}
	return 2 * bucketBounds[b-2]
}
