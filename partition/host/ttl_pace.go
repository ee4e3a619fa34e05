package host

import "time"

const (
	// minExpiryReaders just fill a disk of 1 ms and 3,000 reads a second, so a client's read hardly queues behind them.
	minExpiryReaders = 3
	// maxExpiryReaders get a fair share of a disk that clients saturate.
	maxExpiryReaders = 64
	// expiriesPerReader makes a batch's reads take far longer than its commit, during which the disk idles.
	expiriesPerReader = 256
	// minCatchUpSpeed is how much faster than the clock the expirer must advance while it is behind.
	minCatchUpSpeed = 1.25
)

// expiryPace decides how hard the expirer competes with clients: by its reads in flight for the disk, and by the size
// of its batches for the committer. It takes as little as will shrink its backlog.
//
// The pacer would not do. It yields to clients without limit, and it is their writes that expiry has to keep up with.
type expiryPace struct{ extraReaders int }

func (p *expiryPace) readers() int { return minExpiryReaders + p.extraReaders }

func (p *expiryPace) batchKeys() int { return p.readers() * expiriesPerReader }

// adjust takes note of a batch whose oldest key was behind by so much, and which has made progress on the TTL clock.
func (p *expiryPace) adjust(behind, progress, took time.Duration) {
	keepsUp := behind <= maxExpiryInterval || progress.Seconds() >= minCatchUpSpeed*took.Seconds()
	if keepsUp {
		p.extraReaders = p.extraReaders * 3 / 4
	} else {
		p.extraReaders = min(2*p.readers(), maxExpiryReaders) - minExpiryReaders
	}
}
