package client_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
)

// tests/e2e/sdk checks the rules that all clients share. This file covers behaviour specific to the Go client.

// idempotentNodeClient is fakeNodeClient for a node that honours idempotency keys. h gets the number of the request.
func idempotentNodeClient(t *testing.T, h func(w http.ResponseWriter, request int32)) *client.Client {
	var requests atomic.Int32
	return fakeRingClient(t, 14, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Served-By", "peer1")
		h(w, requests.Add(1))
	})
}

// If net/http resent the write on a new connection, the Client would see only the refusal.
func TestWriteOutcomeStaysUnknownWhenRetryAfterDisconnectIsRejected(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := idempotentNodeClient(t, func(w http.ResponseWriter, request int32) {
			if request == 1 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusUnauthorized)
		})
		_, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
		expectKind(t, "add", err, client.ErrUnknown)
	})
}

// A proxy may have sent the write twice, and passed on the response to the second send.
func Test503LeavesOutcomeOfIdempotentWriteUnknown(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := idempotentNodeClient(t, func(w http.ResponseWriter, request int32) {
			if request == 1 {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			w.WriteHeader(http.StatusUnauthorized)
		})
		_, err := c.Delete(t.Context(), "k", client.Condition{IfPresent: true})
		expectKind(t, "delete", err, client.ErrUnknown)
	})
}

func TestWriteIsNotRetriedAfterMachineHasSlept(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var slept atomic.Int64
		c := idempotentNodeClient(t, func(w http.ResponseWriter, request int32) {
			if request == 1 {
				slept.Store(int64(5 * time.Minute))
				w.WriteHeader(http.StatusGatewayTimeout)
			}
			io.WriteString(w, "2")
		})
		c.SetWallClock(func() time.Time { return time.Now().Add(time.Duration(slept.Load())) })
		_, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
		expectKind(t, "add", err, client.ErrUnknown)
	})
}

func TestReadModifyWriteRejectsOperationWithItsOwnCondition(t *testing.T) {
	c := idempotentNodeClient(t, func(w http.ResponseWriter, _ int32) { io.WriteString(w, `{"status":200,"value":"v","etag":"7"}`+"\n") })
	err := c.Update(t.Context(), []string{"k"}, func(*client.Values) ([]record.Operation, error) {
		return []record.Operation{{Op: "delete", Key: "k", IfMatch: "5"}}, nil
	})
	expectKind(t, "update", err, client.ErrNotDone)
}

// In real time, a busy machine would add hedges and probes to the requests.
func TestWriteIsNeverSentWithoutCallersIdempotencyKey(t *testing.T) {
	simulated(t, testWriteIsNeverSentWithoutCallersIdempotencyKey)
}

func testWriteIsNeverSentWithoutCallersIdempotencyKey(t *testing.T) {
	ctx := client.WithIdempotencyKey(t.Context(), "order 7")
	for level, want := range map[int]string{13: "[]", 14: "[POST order 7 DELETE order 7 POST order 7 POST order 7]"} {
		got := make(chan string, 10)
		c := fakeRingClient(t, level, func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/db") { // a new connection is preceded by a probe of the cluster's ID
				got <- r.Method + " " + r.Header.Get("Idempotency-Key")
			}
			w.WriteHeader(http.StatusForbidden)
		})
		expectRefusal := func(_ any, err error) { expectKind(t, "write", err, client.ErrNotDone) }
		expectRefusal(c.Put(ctx, "k", nil, client.PutOptions{}))
		expectRefusal(c.Delete(ctx, "k", client.Condition{}))
		expectRefusal(c.Increment(ctx, "k", 1, client.AddOptions{}))
		expectRefusal(c.Atomic(ctx, []record.Operation{{Op: "delete", Key: "k"}}))
		expectRefusal(c.Delete(ctx, "k", client.Condition{IfPresent: true, Wait: time.Minute}))
		expectRefusal(nil, c.Update(ctx, []string{"k"}, nil))
		var requests []string
		for len(got) > 0 {
			requests = append(requests, <-got)
		}
		if fmt.Sprint(requests) != want {
			t.Errorf("at level %d: got the requests %v, want %s", level, requests, want)
		}
	}
}

// Such a cluster might ignore an idempotency key, and apply a retry twice.
func TestCallsThatNeedIdempotencyKeyAreNotSentToOldCluster(t *testing.T) {
	c := fakeRingClient(t, 12, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Cluster", "c")
		if r.URL.Path != "/readyz" {
			t.Errorf("got %s %s, want no request for a key", r.Method, r.URL)
			w.WriteHeader(http.StatusForbidden)
		}
	})
	ctx := t.Context()

	for call, err := range map[string]error{
		"add": callAdd(ctx, c), "lock": callLock(ctx, c), "renew": callRenew(ctx, c),
		"atomic": errorOf(c.Atomic(ctx, []client.Op{client.OpPut("k", nil, client.PutOptions{})})),
		"delete": errorOf(c.Delete(ctx, "k", client.Condition{IfVersion: new(client.Version(7))})),
	} {
		expectKind(t, call, err, client.ErrNotDone)
		if !strings.Contains(err.Error(), "0.31.0") {
			t.Errorf("%s: got %q, want it to name 0.31.0", call, err)
		}
	}
}

// The write may have taken effect before the nodes moved, because the 421 may be the response to a proxy's retry.
func TestWriteWithIdempotencyKeyIsNotResentInAnotherCluster(t *testing.T) {
	for others := range 2 {
		simulated(t, func(t *testing.T) {
			cluster, sum := "c1", 0
			node := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("DHT-Cluster", cluster)
				switch {
				case r.Method == http.MethodGet:
					fmt.Fprintf(w, `{"cluster":%q,"level":14}`, cluster)
				case r.Header.Get("Idempotency-Key") == "":
					t.Error("an add has come without an idempotency key")
				case r.Header.Get("DHT-Cluster") == "c1":
					cluster = "c2"
					w.WriteHeader(http.StatusMisdirectedRequest)
				default:
					sum++
					fmt.Fprint(w, sum)
				}
			}).Address()

			c := newClient(t, node, slices.Repeat([]string{node}, others)...)
			_, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
			expectKind(t, "add", err, client.ErrUnknown)
			if got, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{}); got != 1 || err != nil {
				t.Errorf("the next add: got %d, %v, want it to be the first in the new cluster", got, err)
			}
		})
	}
}

// However often one node says 421, the other one is still in the cluster.
func TestIdempotentWriteKeepsRetryingWhenOneNodeHasLeftCluster(t *testing.T) {
	simulated(t, func(t *testing.T) {
		left := idempotentNodeClient(t, func(w http.ResponseWriter, _ int32) { w.WriteHeader(http.StatusMisdirectedRequest) })
		busy := idempotentNodeClient(t, func(w http.ResponseWriter, request int32) {
			if request < 5 {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			io.WriteString(w, "1")
		})
		if _, _, err := newClient(t, left.Address(), busy.Address()).Add(t.Context(), "k", 1, client.AddOptions{}); err != nil {
			t.Error(err)
		}
	})
}

func TestWriteWithCallersIdempotencyKeyRetriesThroughOutage(t *testing.T) {
	simulated(t, func(t *testing.T) {
		back := time.Now().Add(20 * time.Second)
		node := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if time.Now().Before(back) {
				panic(http.ErrAbortHandler)
			}
			io.WriteString(w, `{"cluster":"c","level":14}`)
		})
		ctx := client.WithIdempotencyKey(t.Context(), "order 7")
		if _, err := newClient(t, "down:1", node.Address()).Put(ctx, "k", nil, client.PutOptions{}); err != nil {
			t.Error(err)
		}
	})
}

func TestErrorsAreTheSameWithAndWithoutIdempotencyKey(t *testing.T) {
	simulated(t, func(t *testing.T) {
		guarded := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "wrong token", http.StatusUnauthorized) })
		for _, c := range []*client.Client{guarded, newClient(t, "down:1")} {
			_, want := c.Increment(t.Context(), "k", 1, client.AddOptions{})
			_, got := c.Increment(client.WithIdempotencyKey(t.Context(), "order 7"), "k", 1, client.AddOptions{})
			expectKind(t, "add", got, client.ErrNotDone)
			if got.Error() != want.Error() {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

func TestWriteHasIdempotencyKeyAfterWrongAuthTokenIsCorrected(t *testing.T) {
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer right":
			w.Header().Set(errcode.Header, errcode.Unauthenticated)
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == http.MethodGet:
			io.WriteString(w, `{"cluster":"c","level":14}`)
		case r.Header.Get("Idempotency-Key") == "":
			t.Error("the write has no idempotency key")
		}
	})
	c.RetryAllWrites = true
	for _, c.Token = range []string{"wrong", "right"} {
		if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); (err == nil) != (c.Token == "right") {
			t.Errorf("with the %s token: %v", c.Token, err)
		}
	}
}

func TestLockReusesIdempotencyKeyWhileOutcomeIsUnknown(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		var requests sync.Map
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			switch r.Method {
			case http.MethodPost:
				time.Sleep(10 * time.Second)
				w.WriteHeader(http.StatusGatewayTimeout)
			case http.MethodDelete:
				w.WriteHeader(http.StatusPreconditionFailed)
			default:
				return
			}
			requests.Store(r.Method+idempotencyKeyIn(r), idempotencyKeyIn(r))
		}})

		expectKind(t, "lock", callLock(m.within(4*time.Minute), m.network.Client(m.a.address)), client.ErrUnknown)
		time.Sleep(time.Minute)

		keys := slices.Collect(maps.Values(maps.Collect(requests.Range)))
		if len(keys) != 2 || keys[0] != keys[1] {
			t.Errorf("got the keys %v, want one for all requests, and the same to withdraw them", keys)
		}
	})
}

// A full node stores a limited number of receipts, and sessions must not expire because of that limit.
func TestRenewalOmitsIdempotencyKeyWhenNodeIsFull(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		full := behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			if idempotencyKeyIn(r) != "" {
				unavailable(errcode.NoSpace)(w, r)
				return
			}
			serveKeys(w, r)
		}}
		m.a.set(full)
		m.b.set(full)

		mustSucceed(t, callRenew(m.within(time.Second), m.network.Client(m.a.address)))
		mustSucceed(t, callRenew(m.within(time.Second), m.network.Client(m.a.address, m.b.address)))
	})
}

// A rejected renewal returned ErrNotDone before renewals had idempotency keys, and programs rely on that. The result
// stays correct only if the key is hidden from proxies.
func TestRejectedRenewalReturnsErrNotDone(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Idempotency-Key") != "" || idempotencyKeyIn(r) == "" {
				t.Errorf("got the header %v, want a key that is hidden from proxies", r.Header)
			}
			time.Sleep(5 * time.Second) // as without a quorum
			unavailable(errcode.Unavailable)(w, r)
		}})

		expectKind(t, "renew", callRenew(m.within(time.Minute), m.network.Client(m.a.address)), client.ErrNotDone)
		m.a.expect(t, "/db", 1)
	})
}

func TestRenewalOutlastsAPauseOfItsOnlyNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		thaw := time.Now().Add(40 * time.Second)
		m.a.set(behavior{keys: func(w http.ResponseWriter, r *http.Request) {
			if time.Now().After(thaw) {
				serveKeys(w, r)
				return
			}
			time.Sleep(time.Until(thaw))
			w.Header().Set(errcode.Header, errcode.Unavailable)
			w.Header().Set(errcode.SubcodeHeader, errcode.Paused)
			w.Header().Set("Retry-After", "1")
			http.Error(w, "any text", http.StatusServiceUnavailable)
		}})

		mustSucceed(t, callRenew(m.within(time.Minute), m.network.Client(m.a.address)))
	})
}

func TestTTLRenewalIsRetriedOnlyIfClusterCanDeduplicateIt(t *testing.T) {
	for _, level := range []int{13, 14} {
		simulated(t, func(t *testing.T) {
			var executed []string
			c := fakeRingClient(t, level, func(w http.ResponseWriter, r *http.Request) {
				executed = append(executed, idempotencyKeyIn(r))
				if len(executed) == 1 {
					panic(http.ErrAbortHandler)
				}
				serveKeys(w, r)
			})
			c.RetryAllWrites = true

			err := c.Renew(t.Context(), "k", time.Minute, client.Condition{})

			if level < 14 {
				expectKind(t, "renew", err, client.ErrNotDone)
			} else if err != nil || executed[0] == "" || executed[0] != executed[1] {
				t.Errorf("got %v with the idempotency keys %q, want success with the same one twice", err, executed)
			}
		})
	}
}

func idempotencyKeyIn(r *http.Request) string {
	if key, ok := strings.CutPrefix(r.Header.Get("DHT-Idempotency"), "key="); ok {
		return key
	}
	return r.Header.Get("Idempotency-Key")
}
