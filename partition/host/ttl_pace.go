package host

import (
	"math"
	"slices"
	"time"
)

const (
	// minExpiryReaders take two thirds of a disk of 1 ms and 3,000 reads a second, so a client's read does not queue.
	minExpiryReaders = 2
	// A saturated disk is shared in proportion to the reads in flight, and a put with a TTL takes one, as its expiry does.
	// So the expirer needs as many readers as there are writers. But each that waits for the disk takes a thread.
	maxExpiryReaders = 512
	// expiriesPerReader makes a batch's reads take far longer than its commit, during which the disk idles.
	expiriesPerReader = 256
	// Larger batches still gain when more readers do not, because they share commits and blocks. But the pace changes
	// only between batches, so maxExpiriesPerReader keeps them to seconds.
	maxExpiriesPerReader = 4 * expiriesPerReader
	maxExpiryBatch       = 16 << 10
	// minCatchUpSpeed is how much faster than the clock the expirer must advance while it is behind.
	minCatchUpSpeed = 1.25
	// maxWaitGrowth is how much longer a read may take with twice the readers. They then have four fifths of the disk.
	maxWaitGrowth = 1.7
	// Up to one in slowCachedReadDivisor reads may be slow only because its goroutine was preempted.
	slowCachedReadDivisor = 64
)

// expiryPace decides how hard the expirer competes with clients: by its reads in flight for the disk, and by the size
// of its batches for the committer. It takes as little as will shrink its backlog.
//
// The pacer would not do. It yields to clients without limit, and it is their writes that expiry has to keep up with.
type expiryPace struct {
	extraReaders int
	extraKeys    int // of a batch

	// These are of the previous batch.
	lastReaders  int
	lastDiskWait time.Duration
}

func (p *expiryPace) readers() int { return minExpiryReaders + p.extraReaders }

func (p *expiryPace) batchKeys() int {
	return min(p.readers()*expiriesPerReader+p.extraKeys, maxExpiryBatch)
}

// adjust takes note of a batch whose oldest key was behind by so much, and which has made progress on the TTL clock.
// diskWait is its medianDiskWait.
func (p *expiryPace) adjust(behind, progress, took, diskWait time.Duration) {
	readers, keys := p.readers(), p.batchKeys()
	keepsUp := behind <= maxExpiryInterval || progress.Seconds() >= minCatchUpSpeed*took.Seconds()

	switch {
	case keepsUp:
		readers, keys = readers*3/4, keys*3/4
	case p.fillsDisk(diskWait):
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

// fillsDisk reports whether the wait for a read has changed nearly in proportion to the readers. Then the disk's queue is
// the expirer's own, and more readers would only make clients wait longer.
func (p *expiryPace) fillsDisk(diskWait time.Duration) bool {
	areTooFewToQueue := p.readers() <= 2*minExpiryReaders
	if areTooFewToQueue || diskWait == 0 || p.lastDiskWait == 0 {
		return false
	}
	if p.readers() == p.lastReaders {
		return p.readers() == maxExpiryReaders // only a change can tell, and from there it must go down
	}

	doublings := math.Log2(float64(p.readers()) / float64(p.lastReaders))
	return math.Pow(float64(diskWait)/float64(p.lastDiskWait), 1/doublings) > maxWaitGrowth
}

// medianDiskWait returns how long the reads took that went to the disk, or 0 if next to none did.
func medianDiskWait(keys []dueKey) time.Duration {
	var waits []time.Duration
	for _, k := range keys {
		if k.readTime >= coldStep {
			waits = append(waits, k.readTime)
		}
	}
	if len(waits) <= len(keys)/slowCachedReadDivisor {
		return 0
	}

	slices.Sort(waits)
	return waits[len(waits)/2]
}
