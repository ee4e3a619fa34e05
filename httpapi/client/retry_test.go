package client_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"pipelinedht/httpapi/client"
)

// Some proxies send 503 when a node breaks the connection, possibly after the write took effect.
func TestWriteIsNotRetriedAfterProxy503(t *testing.T) {
	var added atomic.Int32
	c := fakeRingClient(t, 4, func(w http.ResponseWriter, r *http.Request) {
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
func TestConditionFailureIsDefiniteAfterFailedProbes(t *testing.T) {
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
		_, err := newClient(t, c.Address(), c.Address()).Put(t.Context(), "k", nil, client.PutOptions{Condition: client.Condition{IfAbsent: true}})
		if !errors.Is(err, client.ErrCondition) {
			t.Errorf("got %v, want ErrCondition", err)
		}
	})
}

func TestRenewalStaysUnknownIfItsRetriesFail(t *testing.T) {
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
		err := newClient(t, node.Address(), node.Address()).Renew(t.Context(), "k", 0, client.Condition{IfVersion: 7})
		expectKind(t, "renew", err, client.ErrUnknown)
	})
}

// A proxy may have delivered the first attempt to another node, before it passed on the 503.
func TestConditionFailureIsUnknownAfterRetryWithoutIdempotencyKey(t *testing.T) {
	simulated(t, func(t *testing.T) {
		var puts atomic.Int32
		node := fakeRingClient(t, 4, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Served-By", "peer1")
			switch {
			case r.URL.Path != "/db/k":
			case puts.Add(1) == 1:
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				w.WriteHeader(http.StatusPreconditionFailed)
			}
		})
		ifAbsent := client.PutOptions{Condition: client.Condition{IfAbsent: true}}
		_, err := newClient(t, node.Address(), node.Address()).Put(t.Context(), "k", nil, ifAbsent)
		expectKind(t, "put", err, client.ErrUnknown)
	})
}
