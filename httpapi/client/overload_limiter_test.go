package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// clientOfSlowNode returns a Client whose node calls wait before each response.
func clientOfSlowNode(t *testing.T, wait func(r *http.Request)) *Client {
	network := NewPipeNetwork(t)
	return network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		wait(r)
		w.Header().Set("ETag", `"1"`)
	})))
}

func getWithin(c *Client, key string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := c.Get(ctx, key)
	return err
}

// reduceLimit sets the concurrency limit to its minimum, as an overload would.
func reduceLimit(c *Client) {
	w := &c.cluster.home.limiter
	w.limit = minLimit
	w.decreasedAt = time.Now()
}

// The node serves its requests in order, even those whose callers have gone.
func TestThroughputRecoversAfterLoadSurge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 80 // requests a second
		cpu := make(chan struct{}, 1)
		c := clientOfSlowNode(t, func(*http.Request) {
			cpu <- struct{}{}
			time.Sleep(time.Second / capacity)
			<-cpu
		})
		offer := func(rate, seconds int) (served *atomic.Int32) {
			served = new(atomic.Int32)
			for i := range rate * seconds {
				go func() {
					for range 3 {
						if getWithin(c, fmt.Sprint(i), time.Second) == nil {
							served.Add(1)
							return
						}
					}
				}()
				time.Sleep(time.Second / time.Duration(rate))
			}
			return served
		}

		during := offer(capacity*5/2, 4)
		offer(capacity/2, 3)
		after := offer(capacity/2, 2)
		time.Sleep(time.Minute)

		// The limit starts high, so the node wastes up to one timeout on calls that were sent before the first late
		// response.
		if during.Load() < 3*capacity || after.Load() != capacity {
			t.Errorf("served %d calls of the surge and %d after it, want %d and %d", during.Load(), after.Load(), 3*capacity, capacity)
		}
	})
}

func TestCallsForLockedKeysDelayOtherCallsOnlyBriefly(t *testing.T) {
	for _, keys := range []int{1, 200} {
		synctest.Test(t, func(t *testing.T) {
			c := clientOfSlowNode(t, func(r *http.Request) {
				if strings.Contains(r.URL.Path, "locked") {
					<-r.Context().Done()
				}
			})
			reduceLimit(c)
			for i := range 200 {
				go getWithin(c, fmt.Sprint("locked", i%keys), time.Minute)
			}
			synctest.Wait()

			start := time.Now()
			for range 20 {
				err := getWithin(c, "free", 3*stallInterval)
				if err != nil || time.Since(start) > time.Second {
					t.Fatalf("beside %d locked keys: got %v after %v", keys, err, time.Since(start))
				}
			}
		})
	}
}

func TestBatchesOfLockedKeyDoNotDelaySingleCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.URL.Path == "/db" {
				io.Copy(io.Discard, r.Body)
				<-r.Context().Done()
			}
		})
		reduceLimit(c)
		for range 10 * minLimit {
			go c.readAll(t.Context(), []string{"locked"})
		}
		synctest.Wait()

		if failed := burst(c, minLimit, time.Millisecond); failed > 0 {
			t.Errorf("%d calls were delayed", failed)
		}
	})
}

func TestConcurrencyLimitGrowsForDistantNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 80 * time.Millisecond
		c := clientOfSlowNode(t, func(*http.Request) { time.Sleep(roundTrip) })
		reduceLimit(c)
		burst(c, 3*minLimit, 3*roundTrip)

		start := time.Now()
		burst(c, 3*minLimit, 3*roundTrip)
		took := time.Since(start)

		if took != roundTrip {
			t.Errorf("the second burst took %v, want one round trip", took)
		}
	})
}

func TestWriteThatTimesOutInLimiterReturnsErrNotDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.Method != http.MethodGet {
				t.Error("the write has arrived")
			}
			time.Sleep(time.Second)
		})
		reduceLimit(c)
		for i := range minLimit {
			go getWithin(c, fmt.Sprint(i), time.Minute)
		}
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), stallInterval/2)
		defer cancel()
		_, err := c.Put(ctx, "k", nil, PutOptions{})

		if !errors.Is(err, ErrNotDone) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrNotDone and the error of the context", err)
		}
	})
}

func TestCallThatStartsAfterItsDeadlineIsCheap(t *testing.T) {
	c := New("a:1", "b:1")
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()

	var err error
	allocations := testing.AllocsPerRun(100, func() { _, err = c.Get(ctx, "k") })

	if !errors.Is(err, context.DeadlineExceeded) || allocations > 10 {
		t.Errorf("got %v with %.0f allocations, want the context's error with at most 10", err, allocations)
	}
}

func TestCancelledCallsReleaseLimiterSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(r *http.Request) { <-r.Context().Done() })
		reduceLimit(c)

		burst(c, 3*minLimit, stallInterval/2)

		n := c.cluster.home
		if n.limiter.inFlight != 0 || n.limiter.queue.len() != 0 || len(n.hotKeys.byKey) != 0 {
			t.Errorf("%d calls are in flight and %d queued, for the keys %v", n.limiter.inFlight, n.limiter.queue.len(), n.hotKeys.byKey)
		}
	})
}

// Queueing at the node uses most of each caller's timeout. No call would fail without the limiter, so none may fail
// with it.
func TestLimiterDoesNotFailCallsQueuedForHotKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := make(chan struct{}, 1)
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.URL.Path == "/db/hot" {
				turn <- struct{}{}
				time.Sleep(8 * time.Millisecond)
				<-turn
			}
		})
		var callers sync.WaitGroup
		repeat := func(key string, timeout, pause time.Duration) {
			for range 5 {
				time.Sleep(pause)
				if err := getWithin(c, key, timeout); err != nil {
					t.Error(err)
				}
			}
		}

		for range 100 {
			callers.Go(func() { repeat("hot", 900*time.Millisecond, 0) })
		}
		repeat("cool", time.Millisecond, 700*time.Millisecond)
		callers.Wait()
	})
}

func TestLimiterStopsTrackingHotKeyWhenItsLastCallEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(*http.Request) { time.Sleep(time.Millisecond) })

		var callers sync.WaitGroup
		for range 2 * hotKeyCalls {
			callers.Go(func() { getWithin(c, "hot", time.Second) })
		}
		callers.Wait()

		if kept := c.cluster.home.hotKeys.byKey; len(kept) > 0 {
			t.Errorf("an idle Client keeps %v", kept)
		}
	})
}

func TestNoHedgeGoesToAnOverloadedNode(t *testing.T) {
	for isOverloaded, want := range map[bool]int32{false: 2, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int32
			c := clientOfSlowNode(t, func(*http.Request) {
				requests.Add(1)
				time.Sleep(probeAfter * 3 / 2)
			})
			w := &c.cluster.home.limiter
			w.wasLate = isOverloaded
			w.lastResponse = time.Now()

			err := getWithin(c, "k", time.Minute)

			if got := requests.Load(); err != nil || got != want {
				t.Errorf("overloaded %v: got %d requests and %v, want %d", isOverloaded, got, err, want)
			}
		})
	}
}

func TestLockRenewalBypassesFullLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.Method == http.MethodGet {
				<-r.Context().Done()
			}
		})
		reduceLimit(c)
		go burst(c, 2*minLimit, time.Second)
		synctest.Wait()

		lock := &Lock{session: c.session(), key: "lock", ttl: time.Minute, token: 1}
		if err := lock.renew(t.Context(), time.Millisecond); err != nil {
			t.Error(err)
		}
	})
}

func clientWithHangingHandshakes(t *testing.T) *Client {
	c := New("https://node:1")
	c.cluster.pool.transport.DialContext = c.cluster.pool.counted(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go io.Copy(io.Discard, far)
		context.AfterFunc(t.Context(), func() { far.Close() }) // a dial outlives its call, and may be too late for t.Cleanup
		return near, nil
	})
	return c
}

func TestConcurrentHandshakesAreLimitedExceptForLongPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientWithHangingHandshakes(t)

		for range 3 * firstDials {
			getWithin(c, "k", 10*time.Millisecond)
		}
		go c.Wait(t.Context(), "k", 0)
		synctest.Wait()

		if c.cluster.pool.dials.Load() != firstDials+1 {
			t.Errorf("got %d connections, want %d and one for the long poll", c.cluster.pool.dials.Load(), firstDials)
		}
	})
}

func TestConcurrencyLimitDoesNotGrowPastInitialLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &limiter{limit: initialLimit - 1}

		for range 3 {
			queued := &ticket{timeout: time.Second, woken: make(chan struct{})}
			w.enter(t.Context(), queued)
			w.leave(queued, signalResponse)
		}

		if w.limit != initialLimit {
			t.Errorf("got a window of %d, want %d", w.limit, initialLimit)
		}
	})
}

// burst makes the given number of concurrent Gets, and returns how many failed.
func burst(c *Client, calls int, timeout time.Duration) int32 {
	var failed atomic.Int32
	var callers sync.WaitGroup
	for i := range calls {
		callers.Go(func() {
			if getWithin(c, fmt.Sprint(i), timeout) != nil {
				failed.Add(1)
			}
		})
	}
	callers.Wait()
	return failed.Load()
}

// clientOfFarNode returns a Client for which each dial and each request takes a round trip.
func clientOfFarNode(t *testing.T, roundTrip time.Duration) *Client {
	network := NewPipeNetwork(t)
	c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(roundTrip)
		w.Header().Set("ETag", `"1"`)
	})))
	c.cluster.pool.transport.DialContext = c.cluster.pool.counted(func(ctx context.Context, kind, address string) (net.Conn, error) {
		time.Sleep(roundTrip)
		return network.dial(ctx, kind, address)
	})
	return c
}

func TestBurstToAFarNodeIsNotHeldBack(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	for name, test := range map[string]struct {
		calls  int
		before func(*Client)
	}{
		"a new client": {1000, func(*Client) {}},
		"after an overload": {200, func(c *Client) {
			burst(c, 50, roundTrip/2)
			time.Sleep(3 * time.Second)
		}},
		"after cancellations": {200, func(c *Client) {
			ctx, cancel := context.WithCancel(context.Background())
			for range 50 {
				go c.Get(ctx, "k")
			}
			synctest.Wait()
			cancel()
			synctest.Wait()
		}},
		"in an overload, without merging": {200, func(c *Client) {
			burst(c, 50, roundTrip/2)
			c.DisableMerging = true
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := clientOfFarNode(t, roundTrip)
			test.before(c)

			failed := burst(c, test.calls, 7*roundTrip+1)

			if failed > 0 {
				t.Errorf("%s: %d of %d calls have failed", name, failed, test.calls)
			}
		})
	}
}

// A near node is slow for the keys whose primaries are far, however few calls it gets.
func TestMixedLatenciesAreNotTreatedAsOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.URL.Path != "/db/near" {
				time.Sleep(200 * time.Millisecond)
			}
		})
		getWithin(c, "near", time.Second)
		getWithin(c, "far", time.Second)

		for range 3 {
			failed := burst(c, 100, 300*time.Millisecond)
			if failed > 0 {
				t.Errorf("%d calls have failed", failed)
			}
		}
	})
}

func TestFirstBurstToANearNodeStartsFewHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientWithHangingHandshakes(t)

		burst(c, 3*firstDials, probeAfter-1)

		if c.cluster.pool.dials.Load() != firstDials {
			t.Errorf("got %d connections, want %d", c.cluster.pool.dials.Load(), firstDials)
		}
	})
}

// The node serves its requests in order, even those whose callers have gone.
func TestSpikeOfBatchesLeavesBoundedBacklogAtNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 80 // requests a second
		cpu := make(chan struct{}, 1)
		var backlog atomic.Int32
		c := clientOfSlowNode(t, func(*http.Request) {
			backlog.Add(1)
			cpu <- struct{}{}
			time.Sleep(time.Second / capacity)
			<-cpu
			backlog.Add(-1)
		})

		for range 4 * 2 * capacity {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			go c.readAll(ctx, []string{"k"})
			time.Sleep(time.Second / capacity / 2)
		}

		// The limiter reacts up to one timeout late, and the calls of that time still reach the node.
		if got := backlog.Load(); got > 2*capacity {
			t.Errorf("%d batches are queued at the node, want at most %d", got, 2*capacity)
		}
	})
}

func TestNoHedgeGoesToNodeWhoseCallsWaitForConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New("a:1", "b:1")
		nodes := c.cluster.nodes()
		a := &attempt{session: c.session().at(nodes[0]), call: new(call), ctx: t.Context()}
		r := &retrier{session: c.session(), hedgedAttempts: []*attempt{a}}
		go nodes[1].pacer.await(t.Context(), newWaiter(t.Context(), noTimeout))

		for _, want := range []bool{true, false} {
			time.Sleep(maxPromptHandshake)
			if got := r.isWorthHedging(a, time.Second); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
		}
	})
}

func TestHedgeIsScheduledUnlessAllNodesAreOverloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New("a:1", "b:1")
		a := &attempt{session: c.session().currentNode(), call: new(call), timeLeft: time.Second}
		r := &retrier{session: c.session(), call: a.call, hedges: true}

		for i, n := range c.cluster.nodes() {
			n.limiter.wasLate, n.limiter.lastResponse = true, time.Now()
			h := r.armHedge(t.Context(), a, nil)
			if isScheduled := h != nil && h.timer.Stop(); isScheduled != (i == 0) {
				t.Errorf("with %d of 2 nodes overloaded: scheduled a hedge: %t", i+1, isScheduled)
			}
		}
	})
}
