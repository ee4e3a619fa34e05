package host

import (
	"context"
	"math"

	"golang.org/x/sync/semaphore"
)

// viewLock is a readers-writer lock that may be held across reads of the disk. Unlike with sync.RWMutex, simulated
// time (testing/synctest) passes while others wait for it.
type viewLock struct{ shares *semaphore.Weighted }

const allShares = math.MaxInt32

func newViewLock() viewLock { return viewLock{semaphore.NewWeighted(allShares)} }

func (l viewLock) Lock()    { l.acquire(allShares) }
func (l viewLock) Unlock()  { l.shares.Release(allShares) }
func (l viewLock) RLock()   { l.acquire(1) }
func (l viewLock) RUnlock() { l.shares.Release(1) }

func (l viewLock) acquire(shares int64) {
	_ = l.shares.Acquire(context.Background(), shares) // it fails only when the context ends
}
