package client

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/notify"
)

// limitedNode models a node behind a limiter. It serves its requests in order, even those whose callers have gone.
type limitedNode struct {
	limiter limiter
	cost    time.Duration // of one request

	mu        sync.Mutex
	busyUntil time.Time
}

func newLimitedNode(cost time.Duration) *limitedNode {
	return &limitedNode{limiter: limiter{limit: initialLimit}, cost: cost}
}

// addWork queues work at the node, and returns how long the node needs to finish it.
func (n *limitedNode) addWork(d time.Duration) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	d += max(time.Until(n.busyUntil), 0)
	n.busyUntil = time.Now().Add(d)
	return d
}

// call makes a call with a timeout of one second.
func (n *limitedNode) call(int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	t := &ticket{timeout: time.Second}
	if err := n.limiter.enter(ctx, t); err != nil {
		return err
	}

	if ctx.Err() != nil || !notify.Sleep(ctx, n.addWork(n.cost)) {
		n.limiter.leave(t, signalTimeout)
		return ctx.Err()
	}
	n.limiter.leave(t, signalResponse)
	return nil
}

func TestWorkersInLimiterRecoverFromStall(t *testing.T) {
	for _, test := range []struct {
		workers int
		cost    time.Duration
	}{{700, time.Millisecond}, {175, 4 * time.Millisecond}, {100, 7 * time.Millisecond}} { // a round takes 70 % of the timeout
		synctest.Test(t, func(t *testing.T) {
			n := newLimitedNode(test.cost)
			time.AfterFunc(3*time.Second, func() { n.addWork(2 * time.Second) })

			if failed := work(test.workers, 9*time.Second, 12*time.Second, n.call); failed > 0 {
				t.Errorf("%d workers: %d calls failed more than 4 s after the stall", test.workers, failed)
			}
		})
	}
}

func TestLimiterKeepsGoodputNearCapacityDuringSpike(t *testing.T) {
	for _, cost := range []time.Duration{4 * time.Millisecond, 13 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const grace, length = 4 * time.Second, 10 * time.Second
			n := newLimitedNode(cost)
			var served atomic.Int64
			for start := time.Now(); time.Since(start) < length; time.Sleep(cost / 3) {
				go func() {
					if n.call(0) == nil && time.Since(start) > grace {
						served.Add(1)
					}
				}()
			}
			got, capacity := served.Load(), int64((length-grace)/cost)
			time.Sleep(time.Second)

			if got < capacity*95/100 {
				t.Errorf("served %d calls, want nearly %d", got, capacity)
			}
		})
	}
}
