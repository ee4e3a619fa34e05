package client

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/notify"
)

// work runs a fixed pool of workers for the given time, and returns how many calls failed later than grace.
func work(workers int, grace, length time.Duration, call func(worker int) error) int32 {
	var failed atomic.Int32
	var running sync.WaitGroup
	start := time.Now()
	for i := range workers {
		running.Go(func() {
			for time.Since(start) < length {
				if call(i) != nil && time.Since(start) > grace {
					failed.Add(1)
				}
			}
		})
	}
	running.Wait()
	return failed.Load()
}

// hold passes through g with a timeout of one second, and holds it for the given time or until the timeout.
func hold(g *gate, service time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := g.enter(ctx, newWaiter(ctx, noTimeout)); err != nil {
		return err
	}
	defer g.leave()
	notify.Sleep(ctx, service)
	return ctx.Err()
}

func TestWorkersThatWaitMostOfTheirTimeoutRecoverFromStall(t *testing.T) {
	for workers, service := range map[int]time.Duration{71: 10 * time.Millisecond, 8: 100 * time.Millisecond, 2: 360 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			g := new(gate)
			call := func(int) error { return hold(g, service) }
			before := work(workers, 0, 5*time.Second, call)

			_ = g.enter(t.Context(), new(waiter)) // the gate is free
			time.AfterFunc(2500*time.Millisecond, g.leave)
			after := work(workers, 10*time.Second, 20*time.Second, call)

			if before > 0 || after > 0 {
				t.Errorf("%d workers: %d calls failed before the stall and %d after it, want none", workers, before, after)
			}
		})
	}
}

func TestOverloadedQueueReleasesCallsThatCanFinish(t *testing.T) {
	for _, service := range []time.Duration{10 * time.Millisecond, 300 * time.Millisecond, 800 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const turns = 100
			g := new(gate)
			var served atomic.Int32
			for range 10 * turns {
				go func() {
					if hold(g, service) == nil {
						served.Add(1)
					}
				}()
				time.Sleep(service / 10)
			}
			time.Sleep(time.Second)

			if got := served.Load(); got < turns*8/10 {
				t.Errorf("a service time of %v: %d calls succeeded in the time for %d", service, got, turns)
			}
		})
	}
}

func TestSkippedCallRegainsItsPlaceWhenServiceGetsFaster(t *testing.T) {
	q := &waitQueue{service: time.Second}
	now := time.Now()
	short, long := &waiter{since: now, timeout: time.Second}, &waiter{since: now, timeout: time.Minute}
	q.add(short)
	q.add(long)

	if q.next(now) != long {
		t.Error("got the call that cannot finish, want the other")
	}
	q.service = time.Millisecond
	if q.next(now) != short {
		t.Error("got the newer call, want the older one, which can finish now")
	}
}

func TestCallWithLongDeadlineCompletesDuringSpike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cpu := make(chan struct{}, 1)
		c := clientOfSlowNode(t, func(*http.Request) {
			cpu <- struct{}{}
			time.Sleep(20 * time.Millisecond)
			<-cpu
		})
		reduceLimit(c)
		go offerGets(c, 5*time.Millisecond, 7*time.Second, time.Second)
		time.Sleep(3 * time.Second)

		for range 5 {
			time.Sleep(7 * time.Millisecond)
			go func() {
				if err := getWithin(c, "patient", 3*time.Second); err != nil {
					t.Error(err)
				}
			}()
		}
		time.Sleep(time.Minute)
	})
}

// In a FIFO queue, each call would start to read the partition map just before its deadline.
func TestFeatureLevelIsReadAfterStallDespiteBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stallEnd := time.Now().Add(time.Second)
		var readsAfterStall atomic.Int32
		network := NewPipeNetwork(t)
		c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if time.Now().After(stallEnd) {
				readsAfterStall.Add(1)
			}
			time.Sleep(max(time.Until(stallEnd), 50*time.Millisecond))
			io.WriteString(w, `{"cluster":"c","level":14}`)
		})))

		for range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
			defer cancel()
			go c.session().level(ctx, new(call))
			time.Sleep(10 * time.Millisecond)
		}

		if got := readsAfterStall.Load(); got > 1 || c.session().knownLevel() == nil {
			t.Errorf("the map was requested %d times after the stall, want the level from at most one request", got)
		}
	})
}
