package host

import (
	"math"
	"slices"
	"time"
)

const (
	// minExpiryReaders is the minimum number of concurrent reads. On a disk with 1 ms latency and 3,000 IOPS, they use
	// two thirds of the capacity, so client reads do not queue.
	minExpiryReaders = 2
	// maxExpiryReaders limits the concurrent reads, because each blocked read occupies a thread. The limit must be
	// high: a saturated disk is shared in proportion to the reads in flight, and a put with a TTL and its expiry cost
	// one read each, so the expirer needs as many readers as there are writers.
	maxExpiryReaders = 512
	// expiriesPerReader is the base batch size per reader. It makes a batch's reads take far longer than its commit,
	// during which the disk is idle.
	expiriesPerReader = 256
	// When more readers do not help, larger batches still do, because they share commits and disk blocks. However, the
	// pace is adjusted only between batches, so maxExpiriesPerReader limits a batch to seconds.
	maxExpiriesPerReader = 4 * expiriesPerReader
	maxExpiryBatch       = 16 << 10
	// minCatchUpSpeed is how many seconds' worth of expiries the expirer must process per second while it is behind.
	minCatchUpSpeed = 1.25
	// maxWaitGrowth is the largest acceptable factor by which read latency grows when the readers double. At that point
	// the expirer uses four fifths of the disk's throughput.
	maxWaitGrowth = 1.7
	// medianDiskWait ignores slow reads if at most one read in slowCachedReadDivisor is slow, because goroutine
	// preemption alone can explain that many.
	slowCachedReadDivisor = 64
)

// expiryPace controls how many resources the expirer takes from clients. Its concurrent reads compete for the disk, and
// its batches compete for the committer. It uses just enough of both to shrink its backlog.
//
// The pacer is unsuitable for this, because it yields to clients, while expiry must keep up with their writes.
type expiryPace struct {
	extraReaders int
	extraKeys    int // keys per batch beyond expiriesPerReader for each reader

	// The reader count and median disk latency of the previous batch.
	lastReaders  int
	lastDiskWait time.Duration
}

func (p *expiryPace) readers() int { return minExpiryReaders + p.extraReaders }

func (p *expiryPace) batchKeys() int {
	return min(p.readers()*expiriesPerReader+p.extraKeys, maxExpiryBatch)
}

// adjust updates the pace after a batch. behind is the time since the batch's oldest key expired, progress is the span
// of expiry times that the batch covered, took is its duration, and diskWait is its medianDiskWait.
func (p *expiryPace) adjust(behind, progress, took, diskWait time.Duration) {
	readers, keys := p.readers(), p.batchKeys()
	keepsUp := behind <= maxExpiryInterval || progress.Seconds() >= minCatchUpSpeed*took.Seconds()

	switch {
	case keepsUp:
		readers, keys = readers*3/4, keys*3/4
	case p.saturatesDisk(diskWait):
		readers, keys = readers/2, keys*2
	default:
		readers, keys = readers*2, keys*2
	}

	readers = min(max(readers, minExpiryReaders), maxExpiryReaders)
	keys = min(keys, readers*maxExpiriesPerReader)

	p.lastReaders, p.lastDiskWait = p.readers(), diskWait
	p.extraReaders = readers - minExpiryReaders
	p.extraKeys = max(keys-readers*expiriesPerReader, 0)
}

// saturatesDisk reports whether read latency has changed almost in proportion to the number of readers. If so, the
// expirer's own reads saturate the disk, and more readers would only delay clients.
func (p *expiryPace) saturatesDisk(diskWait time.Duration) bool {
	areTooFewToQueue := p.readers() <= 2*minExpiryReaders
	if areTooFewToQueue || diskWait == 0 || p.lastDiskWait == 0 {
		return false
	}
	if p.readers() == p.lastReaders {
		// Without a change in readers there is nothing to compare. At the maximum, report saturation anyway: the
		// resulting decrease gives a new measurement.
		return p.readers() == maxExpiryReaders
	}

	doublings := math.Log2(float64(p.readers()) / float64(p.lastReaders))
	return math.Pow(float64(diskWait)/float64(p.lastDiskWait), 1/doublings) > maxWaitGrowth
}

// medianDiskWait returns the median latency of the reads that missed the cache, or 0 if almost none did.
func medianDiskWait(keys []dueKey) time.Duration {
	var waits []time.Duration
	for _, k := range keys {
		if k.readTime >= cacheMissLatency {
			waits = append(waits, k.readTime)
		}
	}
	if len(waits) <= len(keys)/slowCachedReadDivisor {
		return 0
	}

	slices.Sort(waits)
	return waits[len(waits)/2]
}
