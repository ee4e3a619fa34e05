package host

import (
	"math"
	"slices"
	"time"
)

const (
	// minExpiryReaders take two thirds of a disk of 1 ms and 3,000 reads a second, so a client's read does not queue.
	minExpiryReaders = 2
	// maxExpiryReaders get a fair share of a disk that clients saturate.
	maxExpiryReaders = 64
	// expiriesPerReader makes a batch's reads take far longer than its commit, during which the disk idles.
	expiriesPerReader = 256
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

	// These are of the previous batch.
	lastReaders  int
	lastDiskWait time.Duration
}

func (p *expiryPace) readers() int { return minExpiryReaders + p.extraReaders }

func (p *expiryPace) batchKeys() int { return p.readers() * expiriesPerReader }

// adjust takes note of a batch whose oldest key was behind by so much, and which has made progress on the TTL clock.
// diskWait is its medianDiskWait.
func (p *expiryPace) adjust(behind, progress, took, diskWait time.Duration) {
	readers := p.readers()
	keepsUp := behind <= maxExpiryInterval || progress.Seconds() >= minCatchUpSpeed*took.Seconds()

	var next int
	switch {
	case keepsUp:
		next = readers * 3 / 4
	case p.fillsDisk(diskWait):
		next = readers / 2
	default:
		next = readers * 2
	}

	p.extraReaders = min(max(next, minExpiryReaders), maxExpiryReaders) - minExpiryReaders
	p.lastReaders, p.lastDiskWait = readers, diskWait
}

// fillsDisk reports whether the wait for a read has changed nearly in proportion to the readers. Then the disk's queue is
// the expirer's own, and more readers would only make clients wait longer.
func (p *expiryPace) fillsDisk(diskWait time.Duration) bool {
	if diskWait == 0 || p.lastDiskWait == 0 {
		return false
	}
	if p.readers() == p.lastReaders {
		return p.readers() == maxExpiryReaders // only a change can tell, so it leaves either bound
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
