package host

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// await starts to wait through a node, and returns a channel for the result.
func (w *world) await(ctx context.Context, through id, wait partition.Wait) <-chan error {
	result := make(chan error, 1)
	n := w.node(through)
	go func() { result <- n.Await(ctx, &wait) }()
	synctest.Wait()
	return result
}

func isPending(c <-chan error) bool {
	synctest.Wait()
	return len(c) == 0
}

// expectSoon fails the test unless the wait succeeds within limit.
func expectSoon(t *testing.T, what string, result <-chan error, limit time.Duration) {
	t.Helper()
	select {
	case err := <-result:
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	case <-time.After(limit):
		t.Fatalf("%s: not woken within %v", what, limit)
	}
}

//test:race
func TestKeyWaitSeesChangeThroughAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 8 {
			key := fmt.Sprint("key", i)
			value, none := partition.Wait{Key: []byte(key), Not: []partition.Timestamp{0}}, partition.Wait{Key: []byte(key), Absent: true}
			for n := range id(3) {
				expectSoon(t, "a key that has no value", w.await(t.Context(), n+1, none), time.Second)
			}
			first := w.await(t.Context(), id(1+i%3), value)
			time.Sleep(time.Minute)
			if !isPending(first) {
				t.Fatalf("%s: woken by a value that does not exist", key)
			}
			w.put(id(1+(i+1)%3), key, "1")
			expectSoon(t, "the first value", first, time.Second)

			out := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("2")})
			changed := partition.Wait{Key: []byte(key), Not: []partition.Timestamp{out.Timestamp}}
			second, third, gone := w.await(t.Context(), 1, changed), w.await(t.Context(), 2, changed), w.await(t.Context(), 3, none)
			w.write(3, partition.Op{Kind: partition.OpRenew, Key: []byte(key), TTL: time.Hour})
			if !isPending(second) || !isPending(third) || !isPending(gone) {
				t.Errorf("%s: woken although nothing changed", key)
			}
			w.del(1, key)
			for _, result := range []<-chan error{second, third, gone} {
				expectSoon(t, "the delete", result, time.Second)
			}
		}
	})
}

//test:race
func TestKeyWaitWakesWhenLockExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		const late = 100 * time.Millisecond
		for i := range 10 {
			key, ttl := fmt.Sprint("lock", i), 5*time.Second+time.Duration(i)*70*time.Millisecond
			w.putWithTTL(1, key, "a", ttl)
			start := time.Now()
			free := w.await(t.Context(), 2, partition.Wait{Key: []byte(key), Absent: true, Writes: true})
			expectSoon(t, "the expiry of the lock", free, ttl+late)
			if took := time.Since(start); took < ttl-late {
				t.Errorf("the lock expired after %v", took)
			}
		}
	})
}

// Waiting writers get their turn in order of arrival. One that has disconnected, or does not write, delays the others
// only briefly.
//
//test:race
func TestKeyWaitWakesWritersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		w.put(1, "lock", "owner")

		var mu sync.Mutex
		var order []int
		var clients sync.WaitGroup
		const idle, gone = 3, 5
		for i := range 10 {
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			n := w.node(id(1 + i%3))
			clients.Go(func() {
				wait := partition.Wait{Key: []byte("lock"), Absent: true, Writes: true}
				for {
					if n.Await(ctx, &wait) != nil || i == idle {
						return
					}
					op := partition.Op{Kind: partition.OpPut, Key: wait.Key, Value: []byte("x"), Condition: partition.Condition{IfAbsent: true}}
					if out, _, err := n.Write(ctx, op); err != nil {
						t.Error(err)
					} else if !out.Failed {
						break
					}
				}

				mu.Lock()
				order = append(order, i)
				mu.Unlock()
				time.Sleep(100 * time.Millisecond)
				if _, _, err := n.Write(ctx, partition.Op{Kind: partition.OpDelete, Key: wait.Key}); err != nil {
					t.Error(err)
				}
			})

			time.Sleep(10 * time.Millisecond)
			if i == gone {
				leave()
			}
		}

		start := time.Now()
		w.del(2, "lock")
		clients.Wait()

		if want := []int{0, 1, 2, 4, 6, 7, 8, 9}; !slices.Equal(order, want) {
			t.Errorf("the lock went to %v, want %v", order, want)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("that took %v", took)
		}
	})
}

//test:race
func TestKeyWaitSurvivesHandoverAndFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		var waiting []<-chan error
		for i := range 48 {
			wait := partition.Wait{Key: fmt.Appendf(nil, "key%d", i), Not: []partition.Timestamp{0}, Writes: i%2 == 0}
			waiting = append(waiting, w.await(t.Context(), id(2+i%2), wait))
		}
		w.shared.place(spread(2, 3, 1))
		w.waitUntilPlaced(10 * time.Second)
		w.kill(1)
		time.Sleep(10 * time.Second)
		for i, result := range waiting {
			if !isPending(result) {
				t.Fatalf("key%d: woken without a change: %v", i, <-result)
			}
		}
		for i, result := range waiting {
			w.put(id(2+i%2), fmt.Sprint("key", i), "x")
			expectSoon(t, fmt.Sprint("key", i), result, 2*time.Second)
		}
	})
}

//test:race
func TestKeyWaitLeaksNoWaiterWhenCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 2})
		defer w.close()
		w.put(1, "key", "x")

		ctx, leave := context.WithCancel(t.Context())
		for i := range 100 {
			w.await(ctx, id(1+i%2), partition.Wait{Key: []byte("key"), Absent: true, Writes: i%3 == 0})
		}
		time.Sleep(time.Second)

		count := func() (waiters int) {
			h := w.node(1).Host
			h.core.withWatchers(func() {
				if k := h.core.watched.keyWaiters(0).keys["key"]; k != nil {
					waiters = len(k.waiters)
				}
			})
			return waiters
		}
		if n := count(); n != 100 {
			t.Errorf("%d wait at the primary, want 100", n)
		}

		leave()
		time.Sleep(time.Second)
		if n := count(); n != 0 {
			t.Errorf("%d still wait at the primary", n)
		}
	})
}

// A waiter's read may be stale by the time it is recorded, and the waiter may have left the queue. Then it must not
// affect later waiters.
//
//test:race
func TestKeyWaitIgnoresStaleRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		defer w.close()
		old := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte("key"), Value: []byte("old")}).Timestamp
		h := w.node(1).Host
		join := func(wait partition.Wait) (*partitionWaiters, *keyWaiter) {
			waiter := &keyWaiter{wait: &wait, woken: make(chan error, 1)}
			line, known, err := h.keyWaits.join(h.router.Routes(), 0, waiter)
			if err != nil || known {
				t.Fatalf("known %t, %v", known, err)
			}
			return line, waiter
		}
		line, slow := join(partition.Wait{Key: []byte("key"), Not: []partition.Timestamp{old}})
		// It reads the old version here.
		w.put(1, "key", "new")
		join(partition.Wait{Key: []byte("key"), Absent: true})
		h.keyWaits.recordRead(line, slow, old, 0)
		changed := w.await(t.Context(), 1, partition.Wait{Key: []byte("key"), Not: []partition.Timestamp{old}})
		expectSoon(t, "a change that was there before", changed, time.Second)
	})
}
