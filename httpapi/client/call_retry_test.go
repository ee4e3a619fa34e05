package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// Some proxies send 503 when a node breaks the connection, possibly after the write took effect.
func TestWriteIsNotRetriedAfterProxy503(t *testing.T) {
	var added atomic.Int32
	c := fakeRingClient(t, 0, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			return
		}
		if added.Add(1) == 1 {
			w.WriteHeader(503)
			io.WriteString(w, "upstream connect error or disconnect/reset before headers")
			return
		}
		w.Header().Set("DHT-Served-By", "peer1")
		fmt.Fprint(w, added.Load())
	})
	sum, _, err := client.New(c.Address(), c.Address()).Add(t.Context(), "k", 1, client.AddOptions{})
	if !errors.Is(err, client.ErrUnknown) {
		t.Errorf("got %d, %v, want ErrUnknown", sum, err)
	}
}

// While only the probes fail, the write is not sent, so no earlier attempt can have changed the key.
func TestFailedProbesDoNotMakeOutcomeOfConditionalWriteUnknown(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var probes atomic.Int32
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/db/k":
				w.WriteHeader(412)
			case probes.Add(1) <= 2:
				w.Header().Set("DHT-Cluster", fmt.Sprint(probes.Load()))
				w.WriteHeader(503)
			}
		})
		_, err := newClient(t, c.Address(), c.Address()).Put(t.Context(), "k", nil, client.PutOptions{IfAbsent: true})
		if !errors.Is(err, client.ErrCondition) {
			t.Errorf("got %v, want ErrCondition", err)
		}
	})
}

func TestOutcomeOfTTLRenewalStaysUnknownIfRetriesFail(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var renewals atomic.Int32
		node := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method != http.MethodPatch:
			case renewals.Add(1) == 1:
				w.WriteHeader(http.StatusGatewayTimeout)
			default:
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		err := newClient(t, node.Address(), node.Address()).Renew(t.Context(), "k", 0, client.Condition{IfVersion: new(client.Version(7))})
		expectKind(t, "renew", err, client.ErrUnknown)
	})
}

// Heartbeats and locks rely on ErrCondition to learn that their key is gone, whatever became of an earlier attempt.
func TestRetriedRenewalReturnsErrConditionOnVersionMismatch(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var renewals atomic.Int32
		node := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method != http.MethodPatch:
			case renewals.Add(1) == 1:
				<-r.Context().Done()
			default:
				w.WriteHeader(http.StatusPreconditionFailed)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()

		err := newClient(t, node.Address(), node.Address()).Renew(ctx, "k", time.Second, client.Condition{IfVersion: new(client.Version(7))})

		if !errors.Is(err, client.ErrCondition) || renewals.Load() != 2 {
			t.Errorf("got %v after %d attempts", err, renewals.Load())
		}
	})
}

// A proxy may have delivered the first attempt to another node, before it passed on the 503.
func TestConditionFailureIsUnknownAfterRetryWithoutIdempotencyKey(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var puts atomic.Int32
		node := fakeRingClient(t, 0, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Served-By", "peer1")
			switch {
			case r.URL.Path != "/db/k":
			case puts.Add(1) == 1:
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				w.WriteHeader(http.StatusPreconditionFailed)
			}
		})
		ifAbsent := client.PutOptions{IfAbsent: true}
		_, err := newClient(t, node.Address(), node.Address()).Put(t.Context(), "k", nil, ifAbsent)
		expectKind(t, "put", err, client.ErrUnknown)
	})
}

// unavailable responds like a node, with 503 and an error code.
func unavailable(code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(errcode.Header, code)
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func TestWriteIsNotRetriedWhenOnlyKnownNodeIsFull(t *testing.T) {
	forEachCall(t, map[string]clientCall{"put": callPut, "add": callAdd}, func(t *testing.T, m *machines, call clientCall) {
		c := m.network.Client(m.a.address)
		m.a.set(behavior{keys: unavailable(errcode.NoSpace)})

		expectKind(t, "write", call(t.Context(), c), client.ErrNotDone)
		m.a.expect(t, "/db", 1)
	})
}

func TestWriteWithSeveralAddressesWaitsAMinuteForSpace(t *testing.T) {
	forEachCall(t, map[string]clientCall{"put": callPut, "add": callAdd}, func(t *testing.T, m *machines, call clientCall) {
		c := m.clientAtA()
		for _, node := range []*machine{m.a, m.b, m.c} {
			node.set(behavior{keys: unavailable(errcode.NoSpace)})
			time.AfterFunc(90*time.Second, func() { node.set(behavior{}) })
		}

		expectKind(t, "first write", call(t.Context(), c), client.ErrNotDone)
		mustSucceed(t, call(t.Context(), c))
	})
}

// The frozen node may still deliver the first attempt, when there is space again.
func TestOutcomeStaysUnknownIfRetryFailsWithNoSpace(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.freezeAtNextKey()
		m.b.set(behavior{keys: unavailable(errcode.NoSpace)})

		expectKind(t, "add", callAdd(t.Context(), c), client.ErrUnknown)
	})
}

func TestSingleAddressClientReconnectsIfNodeHasLeftCluster(t *testing.T) {
	calls := map[string]clientCall{"get": callGet, "put": callPut, "add": callAdd, "wait": callWait, "renew": callRenew, "batch": callBatch}
	forEachCall(t, calls, func(t *testing.T, m *machines, call clientCall) {
		c := m.network.Client(m.a.address)
		m.a.set(inTurn(unavailable(errcode.LeftCluster), serveKeys))

		mustSucceed(t, call(m.within(time.Second), c))

		if c.Dials() < 2 {
			t.Error("the retry has used the same connection")
		}
	})
}

func TestNodeSpecificCallIsNotRetriedIfNodeHasLeftCluster(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(inTurn(unavailable(errcode.LeftCluster), serveKeys))

		expectKind(t, "keys", firstError(m.network.Client(m.a.address).Keys(t.Context())), client.ErrNotDone)
	})
}

func TestCallFailsAfterFewRetriesIfOnlyNodeHasLeftCluster(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{keys: unavailable(errcode.LeftCluster)})

		expectKind(t, "put", callPut(t.Context(), m.network.Client(m.a.address)), client.ErrNotDone)

		m.a.expect(t, "/db", 4)
	})
}
