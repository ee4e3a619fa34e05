package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

// lockNode is a node with one key, no TTLs and no long polls.
type lockNode struct {
	mu            sync.Mutex
	value         string // empty if the key does not exist
	version       int
	renewed       int
	dropResponses int // how many puts lose their response after taking effect
}

func (n *lockNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.value != "" {
		w.Header().Set("ETag", fmt.Sprintf("%q", fmt.Sprint(n.version)))
	}

	match := r.Header.Get("If-Match")
	switch {
	case r.URL.Path == "/db": // like release 0.1.0, which has no batches
		w.WriteHeader(http.StatusMethodNotAllowed)
	case r.Method == "GET":
		io.WriteString(w, n.value)
	case r.Header.Get("If-None-Match") == "*" && n.value != "", match != "" && (n.value == "" || match != w.Header().Get("ETag")):
		w.WriteHeader(412)
	case r.Method == "POST":
		n.value, n.version = string(body), n.version+1
		w.Header().Set("ETag", fmt.Sprintf("%q", fmt.Sprint(n.version)))
		if n.dropResponses > 0 {
			n.dropResponses--
			panic(http.ErrAbortHandler)
		}
	case r.Method == "PATCH":
		n.renewed++
	case r.Method == "DELETE":
		n.value = ""
	}
}

func (n *lockNode) read() (value string, renewed int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.value, n.renewed
}

func TestLockIsRenewedUntilLostOrReleased(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		c := fakeNodeClient(t, n.ServeHTTP)
		lock, err := c.Lock(t.Context(), "lock", 60*time.Millisecond)
		if err != nil || lock.Token() != 1 {
			t.Fatalf("lock: %+v, %v", lock, err)
		}
		for renewed := 0; renewed < 3; _, renewed = n.read() {
			time.Sleep(time.Millisecond)
		}
		if err := lock.Unlock(t.Context()); err != nil || lock.Context().Err() == nil {
			t.Errorf("unlock: %v, and the context: %v", err, lock.Context().Err())
		}
		if value, _ := n.read(); value != "" {
			t.Errorf("the key still has the value %q", value)
		}

		lock, err = c.Lock(t.Context(), "lock", 60*time.Millisecond)
		if err != nil || lock.Token() != 2 {
			t.Fatalf("the next lock: %+v, %v", lock, err)
		}
		if _, err := c.Delete(t.Context(), "lock", client.Condition{}); err != nil {
			t.Fatal(err)
		}
		<-lock.Context().Done()
		if cause := context.Cause(lock.Context()); !errors.Is(cause, client.ErrLockLost) {
			t.Errorf("the lock was lost, and the context says %v", cause)
		}
		if err := lock.Unlock(t.Context()); !errors.Is(err, client.ErrCondition) {
			t.Errorf("unlock of a lost lock: %v", err)
		}
	})
}

func TestLockSurvivesLostResponse(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{dropResponses: 1}
		lock, err := fakeNodeClient(t, n.ServeHTTP).Lock(t.Context(), "lock", time.Minute)
		if err != nil || lock.Token() != 1 {
			t.Fatalf("lock: %+v, %v", lock, err)
		}
		if _, renewed := n.read(); renewed != 1 {
			t.Errorf("the lock was renewed %d times: it is not known when it began", renewed)
		}
	})
}

func TestLockWithValueSurvivesLostResponseAndPublishesValue(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const value = "web1\nvalue=\xff"
		c := fakeNodeClient(t, (&lockNode{dropResponses: 1}).ServeHTTP)
		if _, err := c.LockWithValue(t.Context(), "lock", time.Minute, []byte(value)); err != nil {
			t.Fatal(err)
		}

		holder, err := c.LockHolder(t.Context(), "lock")
		if err != nil || !holder.Held || string(holder.Value) != value || holder.Token != 1 {
			t.Errorf("got the holder %+v, %v, want %q with the token 1", holder, err, value)
		}
	})
}

func TestLockFailsOnPermanentError(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(414) })
		if _, err := c.Lock(t.Context(), "lock", time.Minute); !errors.Is(err, client.ErrNotDone) {
			t.Errorf("lock: %v", err)
		}
	})
}

// Without its version the lock could not be renewed, and its fencing token would lock out all later holders.
func TestLockFailsIfResponseHasNoFencingToken(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(http.ResponseWriter, *http.Request) {})
		if lock, err := c.Lock(t.Context(), "lock", time.Minute); err == nil {
			t.Errorf("got a lock with the token %d", lock.Token())
		}
	})
}

func TestLockRejectsZeroTTL(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := fakeNodeClient(t, n.ServeHTTP).Lock(ctx, "lock", 0)
		expectKind(t, "lock", err, client.ErrNotDone)
		if value, _ := n.read(); value != "" {
			t.Errorf("the key has the value %q", value)
		}
	})
}

// While a machine sleeps, only its wall clock advances.
func TestLockIsLostWhileMachineSleeps(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, new(lockNode).ServeHTTP)
		var slept atomic.Int64
		c.SetWallClock(func() time.Time { return time.Now().Add(time.Duration(slept.Load())) })
		lock, err := c.Lock(t.Context(), "lock", time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		slept.Store(int64(time.Hour))
		select {
		case <-lock.Context().Done():
		case <-time.After(time.Minute):
		}
		if cause := context.Cause(lock.Context()); !errors.Is(cause, client.ErrLockLost) {
			t.Errorf("the context says %v", cause)
		}
	})
}

func TestOnlyBusyLockMatchesErrLockBusy(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, (&lockNode{value: "another holder", version: 1}).ServeHTTP)
		_, busy := c.TryLock(t.Context(), "lock", time.Minute, 0)
		expectKind(t, "a busy lock", busy, client.ErrLockBusy)
		expectKind(t, "a busy lock", busy, client.ErrCondition)

		_, failedPut := c.Put(t.Context(), "lock", nil, client.PutOptions{IfAbsent: true})
		expectKind(t, "a put", failedPut, client.ErrCondition)
		cancelled, cancel := context.WithCancelCause(t.Context())
		cancel(busy) // as an errgroup does
		for _, err := range []error{failedPut, errorOf(c.TryLock(cancelled, "other", time.Minute, 0))} {
			if err == nil || errors.Is(err, client.ErrLockBusy) {
				t.Errorf("got %v, want an error other than ErrLockBusy", err)
			}
		}
	})
}

func TestTryLockGivesUpAfterItsWait(t *testing.T) {
	for _, wait := range []time.Duration{-time.Hour, 0, 300 * time.Millisecond, 3 * time.Second} {
		simulated(t, func(t *testing.T) {
			n := &lockNode{value: "another holder", version: 1}
			start := time.Now()

			_, err := fakeNodeClient(t, n.ServeHTTP).TryLock(t.Context(), "lock", time.Minute, wait)

			if !errors.Is(err, client.ErrCondition) || time.Since(start) != max(wait, 0) {
				t.Errorf("wait %v: got %v after %v", wait, err, time.Since(start))
			}
		})
	}
}

func TestLockAcquiredByTryLockOutlivesAcquisitionTimeout(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{value: "another holder", version: 1}
		c := fakeNodeClient(t, n.ServeHTTP)
		time.AfterFunc(time.Second, func() { c.Delete(t.Context(), "lock", client.Condition{}) })

		lock, err := c.TryLock(t.Context(), "lock", 10*time.Second, 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)

		if lock.Context().Err() != nil {
			t.Errorf("the lock has ended: %v", context.Cause(lock.Context()))
		}
	})
}

func TestTryLockSurvivesLostResponse(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{dropResponses: 1}
		lock, err := fakeNodeClient(t, n.ServeHTTP).TryLock(t.Context(), "lock", time.Minute, 0)
		if err != nil || lock.Token() != 1 {
			t.Fatalf("lock: %+v, %v", lock, err)
		}
	})
}

func TestTryLockReleasesLockGrantedWithoutResponse(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			n.ServeHTTP(w, r)
			if r.Method == "POST" && r.URL.Path == "/db/lock" {
				<-r.Context().Done()
			}
		})
		start := time.Now()

		_, err := c.TryLock(t.Context(), "lock", time.Hour, time.Second)
		if !errors.Is(err, client.ErrUnknown) || time.Since(start) > 6*time.Second {
			t.Errorf("got %v after %v", err, time.Since(start))
		}

		time.Sleep(time.Minute)
		holder, _ := n.read()
		if holder != "" {
			t.Errorf("%q still holds the lock", holder)
		}
	})
}

func TestLockAcquiredAfterLongRetriesIsRenewedAtOnce(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		answersAt := time.Now().Add(2 * time.Minute) // soon after the first request has run out of retries
		var renewals atomic.Int32
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			if time.Now().Before(answersAt) {
				panic(http.ErrAbortHandler)
			}
			if r.Method == http.MethodPatch {
				renewals.Add(1)
			}
			serveKeys(w, r)
		}})

		_, err := m.network.Client(m.a.address).Lock(t.Context(), "k", 3*time.Minute)

		if err != nil || renewals.Load() != 1 {
			t.Errorf("got %v after %d renewals: the TTL may have begun with the first request", err, renewals.Load())
		}
	})
}

func TestRetriedLockRequestWaitsOnlyForRemainingTime(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(inTurn(respondAfter(8*time.Second, http.StatusBadGateway), func(w http.ResponseWriter, r *http.Request) {
			var seconds time.Duration
			fmt.Sscanf(r.Header.Get("Prefer"), "wait=%d", &seconds)
			respondAfter(seconds*time.Second, http.StatusPreconditionFailed)(w, r)
		}))

		_, err := m.network.Client(m.a.address).TryLock(t.Context(), "k", time.Minute, 10*time.Second)

		expectKind(t, "lock", err, client.ErrCondition)
	})
}

// Behind a proxy, the request that is sent as the wait ends may meet a failed node, too.
func TestTryLockRetriesRequestThatFailsAsItsWaitEnds(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(inTurn(respondAfter(2*time.Second, http.StatusGatewayTimeout), respondAfter(0, http.StatusBadGateway), serveKeys))

		mustSucceed(t, errorOf(m.network.Client(m.a.address).TryLock(t.Context(), "k", time.Hour, 2*time.Second)))
	})
}

func TestCancellationKeepsLockUntilUnlock(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := fakeNodeClient(t, n.ServeHTTP).Lock(ctx, "lock", time.Hour)
		cancel()
		time.Sleep(time.Minute)
		if owner, _ := n.read(); err != nil || owner == "" {
			t.Fatalf("the lock is not held after the cancellation: %v", err)
		}

		err = lock.Unlock(ctx)
		if owner, _ := n.read(); err != nil || owner != "" {
			t.Fatalf("Unlock returned %v and left the owner %q, want a release", err, owner)
		}

		if _, err := fakeNodeClient(t, n.ServeHTTP).Lock(t.Context(), "lock", time.Hour); err != nil {
			t.Fatal(err)
		}
		expectKind(t, "a second Unlock, under the next holder", lock.Unlock(ctx), client.ErrCondition)
	})
}

func TestUnlockAtFrozenNodeEndsAtDeadlineOrAfterFiveSeconds(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{0: 5 * time.Second, time.Second: time.Second, 20 * time.Second: 20 * time.Second} {
		simulated(t, func(t *testing.T) {
			n := &lockNode{}
			lock, err := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodDelete {
					time.Sleep(time.Minute)
				}
				n.ServeHTTP(w, r)
			}).Lock(t.Context(), "lock", time.Hour)
			if err != nil {
				t.Fatal(err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			expectKind(t, "Unlock", lock.Unlock(ctx), client.ErrUnknown)
			if took := time.Since(start); took != want {
				t.Errorf("with a timeout of %v, Unlock took %v, want %v", timeout, took, want)
			}
		})
	}
}

// The grant is too slow to be used without a renewal. That renewal fails, so TryLock asks again and meets its own lock.
func TestTryLockReleasesItsOwnUnconfirmedLock(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPatch {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			if owner, _ := n.read(); owner == "" && r.Method == http.MethodPost {
				time.Sleep(3 * time.Second)
			}
			n.ServeHTTP(w, r)
		})

		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		_, err := c.TryLock(ctx, "lock", 10*time.Second, time.Minute)
		expectKind(t, "TryLock", err, client.ErrUnknown)
		time.Sleep(time.Second)
		if owner, _ := n.read(); owner != "" {
			t.Errorf("the lock is still held by %q", owner)
		}
	})
}

func TestUnlockFinishesInBackgroundIfCancelledMidway(t *testing.T) {
	simulated(t, func(t *testing.T) {
		n := &lockNode{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lock, err := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete && ctx.Err() == nil {
				cancel()
				panic(http.ErrAbortHandler)
			}
			n.ServeHTTP(w, r)
		}).Lock(ctx, "lock", time.Hour)
		if err != nil {
			t.Fatal(err)
		}

		expectKind(t, "Unlock", lock.Unlock(ctx), client.ErrUnknown)
		time.Sleep(time.Second)
		if owner, _ := n.read(); owner != "" {
			t.Errorf("the lock is still held by %q", owner)
		}
	})
}
