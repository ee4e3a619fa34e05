package client_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition/notify"
)

func callRenew(ctx context.Context, c *client.Client) error {
	return c.Renew(ctx, "k", time.Minute, client.Condition{IfVersion: new(client.Version(7))})
}

var retryableCalls = map[string]clientCall{"get": callGet, "add": callAdd, "renew": callRenew}

// hangFirst makes the given number of initial requests for keys hang, and serves later ones.
func hangFirst(requests int32) behavior {
	var seen atomic.Int32
	return behavior{keys: func(w http.ResponseWriter, r *http.Request) {
		if seen.Add(1) <= requests {
			<-r.Context().Done()
		}
		serveKeys(w, r)
	}}
}

func TestManyAddressesDoNotShortenAttemptTimeout(t *testing.T) {
	for _, roundTrip := range []time.Duration{400 * time.Millisecond, 1500 * time.Millisecond} {
		forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
			for _, node := range []*machine{m.a, m.b, m.c} {
				node.set(behavior{delay: roundTrip})
			}
			c := m.network.Client(m.a.address, slices.Repeat([]string{m.b.address, m.c.address, m.a.address}, 3)...)

			for range 10 {
				mustSucceed(t, call(m.deadline(4*roundTrip), c))
			}
		})
	}
}

func TestCallMeetsShortDeadlineDespiteFrozenNodes(t *testing.T) {
	forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
		c := m.network.Client(m.a.address, m.b.address, m.c.address)
		mustSucceed(t, call(t.Context(), c))
		time.Sleep(time.Second)
		m.a.set(behavior{frozen: true})
		m.b.set(behavior{frozen: true})
		m.c.set(behavior{work: 50 * time.Millisecond})

		var callers sync.WaitGroup
		for range 15 {
			callers.Go(func() { mustSucceed(t, call(m.deadline(300*time.Millisecond), c)) })
		}
		callers.Wait()
	})
}

func TestManyAddressesDoNotCauseHedgesOfHealthyCalls(t *testing.T) {
	const calls = 100
	for _, size := range []int{3, 12, 24} {
		for _, work := range []time.Duration{11 * time.Millisecond, 30 * time.Millisecond} {
			withMachines(t, func(t *testing.T, m *machines) {
				all := m.grow(size)
				setAll(all, behavior{work: work})
				c := m.clientOf(all)

				for range calls {
					mustSucceed(t, callAdd(m.deadline(100*time.Millisecond), c))
				}

				requests := 0
				for _, one := range all {
					requests += one.count("/db")
				}
				if requests != calls {
					t.Errorf("with %d addresses, %d calls of %v have sent %d requests", size, calls, work, requests)
				}
			})
		}
	}
}

func TestCallMeetsShortDeadlineDespiteFrozenZone(t *testing.T) {
	forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
		all := m.grow(12)
		running, starting := m.clientOf(all), m.clientOf(all)
		mustSucceed(t, call(t.Context(), running))
		setAll(all[:4], behavior{frozen: true})
		setAll(all[4:], behavior{work: 30 * time.Millisecond})

		mustSucceed(t, call(m.deadline(100*time.Millisecond), running))
		mustSucceed(t, call(m.deadline(100*time.Millisecond), starting))
	})
}

func TestSingleAddressClientRetriesHungCallOnNewConnection(t *testing.T) {
	forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
		m.a.set(hangFirst(2))
		limit := detectionTime
		if strings.HasSuffix(t.Name(), "/renew") {
			limit += 2 * 5 * time.Second // each hedge waits for noQuorumDelay; see TestRejectedRenewalReturnsErrNotDone
		}

		mustSucceed(t, call(m.within(limit), m.network.Client(m.a.address)))
	})
}

func TestNonRetryableWriteIsNotHedged(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(hangFirst(1))

		expectKind(t, "put", callPut(m.deadline(time.Minute), m.network.Client(m.a.address)), client.ErrUnknown)
	})
}

func TestWriteOutcomeStaysUnknownIfHedgedAttemptIsRejected(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(hangFirst(1))
		m.b.set(behavior{keys: func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }})

		expectKind(t, "add", callAdd(m.deadline(time.Second), c), client.ErrUnknown)
	})
}

func TestHedgesToBusyNodeAreLimited(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		const calls = 50
		c := m.network.Client(m.a.address)
		m.a.set(behavior{work: 1500 * time.Millisecond})

		var callers sync.WaitGroup
		for range calls {
			callers.Go(func() { m.read(c, 1) })
		}
		time.Sleep(1400 * time.Millisecond)

		m.a.expect(t, "/db", calls+4)
		callers.Wait()
	})
}

// inTurn serves the first requests for keys with one handler each, and all later ones with the last.
func inTurn(handlers ...http.HandlerFunc) behavior {
	var seen atomic.Int32
	return behavior{keys: func(w http.ResponseWriter, r *http.Request) {
		handlers[min(int(seen.Add(1)), len(handlers))-1](w, r)
	}}
}

func TestSuccessfulHedgeOverridesRejectedFirstAttempt(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		refuseSlowly := func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusForbidden)
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
		m.a.set(inTurn(refuseSlowly, serveKeys))

		mustSucceed(t, callAdd(m.within(time.Minute), m.network.Client(m.a.address)))
	})
}

func respondAfter(d time.Duration, status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(d)
		w.Header().Set("DHT-Served-By", "c")
		w.WriteHeader(status)
		w.Write([]byte("1"))
	}
}

func TestFailedHedgeLetsFirstAttemptFinish(t *testing.T) {
	for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
			m.a.set(inTurn(respondAfter(2*time.Second, http.StatusOK), respondAfter(0, status)))

			mustSucceed(t, call(t.Context(), m.network.Client(m.a.address)))
		})
	}
}

func TestWritesWaitOutLongPauseOfOnlyNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			notify.Sleep(r.Context(), 3*time.Minute)
			serveKeys(w, r)
		}})

		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { mustSucceed(t, callAdd(t.Context(), c)) })
			time.Sleep(time.Millisecond)
		}
		callers.Wait()
	})
}

func TestHedgingDoesNotDelayErrorWhenClientHasOneNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{keys: respondAfter(5*time.Second, http.StatusServiceUnavailable)})
		start := time.Now()

		expectKind(t, "get", callGet(t.Context(), m.network.Client(m.a.address)), client.ErrNotDone)

		if took := time.Since(start); took != 5*time.Second {
			t.Errorf("the node has answered after 5s, and the call after %v", took)
		}
	})
}

func TestCallRetriesAtFirstNodeIfHedgeHangs(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(inTurn(respondAfter(time.Second, http.StatusServiceUnavailable), serveKeys))
		m.b.set(behavior{frozen: true})

		mustSucceed(t, callGet(m.deadline(1900*time.Millisecond), c))
	})
}

func TestCallMeetsShortDeadlineDespiteHungConnection(t *testing.T) {
	forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
		m.a.set(inTurn(hangFirst(1).keys, respondAfter(time.Millisecond, http.StatusOK)))

		mustSucceed(t, call(m.deadline(1900*time.Millisecond), m.network.Client(m.a.address)))
	})
}

func TestFirstCallMeetsShortDeadlineDespiteFrozenNode(t *testing.T) {
	forEachCall(t, retryableCalls, func(t *testing.T, m *machines, call clientCall) {
		m.a.set(behavior{frozen: true})

		mustSucceed(t, call(m.deadline(600*time.Millisecond), m.network.Client(m.a.address, m.b.address, m.c.address)))
	})
}

func TestLockIsKeptWhenSeveralRenewalAttemptsHang(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		lock, err := m.network.Client(m.a.address).Lock(t.Context(), "k", time.Minute)
		mustSucceed(t, err)

		m.a.set(hangFirst(5))
		time.Sleep(2 * time.Minute)

		mustSucceed(t, context.Cause(lock.Context()))
	})
}

func TestWriteIsStillRetriedAfterHedgedAttemptsHangAndFail(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		restart := time.Now().Add(100 * time.Second)
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			if time.Now().Before(restart) {
				time.Sleep(time.Until(restart))
				panic(http.ErrAbortHandler)
			}
			serveKeys(w, r)
		}})

		mustSucceed(t, callAdd(t.Context(), m.network.Client(m.a.address)))
	})
}

func TestHedgeIsNotSentWhileResponseArrives(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			for range 10 {
				serveKeys(w, r)
				http.NewResponseController(w).Flush()
				time.Sleep(300 * time.Millisecond)
			}
		}})

		m.read(m.network.Client(m.a.address), 1)

		m.a.expect(t, "/db", 1)
	})
}

func TestSuccessfulHedgeReleasesItsSlot(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.network.Client(m.a.address)
		for range 10 {
			m.a.set(hangFirst(1))
			mustSucceed(t, callGet(m.within(detectionTime), c))
		}
	})
}

func TestCallerMayReuseItsValueAfterHedging(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		c.RetryAllWrites = true
		m.a.set(behavior{work: time.Second})
		value := make([]byte, 100<<10)

		_, err := c.Put(m.deadline(time.Second), "k", value, client.PutOptions{})
		value[0]++ // for the race detector

		mustSucceed(t, err)
		m.a.expect(t, "/db", 1)
		m.b.expect(t, "/db", 1)
	})
}

// Like a real node, this one executes a queued transaction even if its sender has gone.
func TestTransactionsQueuedForHotKeyAreRarelyHedged(t *testing.T) {
	const calls = 60
	for disableMux, maxHedges := range map[bool]int{false: 0, true: 12} {
		withMachines(t, func(t *testing.T, m *machines) {
			turn := make(chan struct{}, 1)
			m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
				turn <- struct{}{}
				time.Sleep(40 * time.Millisecond)
				<-turn
				serveKeys(w, r)
			}})
			c := m.network.Client(m.a.address)
			c.DisableMerging = disableMux

			var callers sync.WaitGroup
			for range calls {
				callers.Go(func() { mustSucceed(t, errorOf(c.Atomic(t.Context(), []record.Operation{{Op: "delete"}}))) })
				time.Sleep(time.Millisecond)
			}
			callers.Wait()

			if copies := m.a.count("/db") - calls; copies > maxHedges {
				t.Errorf("got %d copies, want at most %d", copies, maxHedges)
			}
		})
	}
}

func TestFewCallsAreHedgedWhenEveryNodeHasBacklog(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		const calls = 200
		all := m.grow(3)
		setAll(all, behavior{work: time.Minute})
		c := m.clientOf(all)

		for range calls {
			go callGet(m.deadline(time.Second), c)
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(time.Second)

		if got := m.a.count("/db") + m.b.count("/db") + m.c.count("/db"); got > calls*3/2 {
			t.Errorf("%d calls have sent %d requests", calls, got)
		}
	})
}
