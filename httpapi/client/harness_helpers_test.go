package client_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"

	"pipelinedht/httpapi/client"
)

// fakeNodeClient starts a server that serves h with a node's header, and returns a client for it.
func fakeNodeClient(t *testing.T, h http.HandlerFunc) *client.Client {
	t.Helper()
	return fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Served-By", "peer1")
		h(w, r)
	})
}

// fakeRingClient is fakeServerClient for a server whose ring shows a feature level, or is forbidden at level 0. h gets all other requests.
func fakeRingClient(t *testing.T, level int, h http.HandlerFunc) *client.Client {
	t.Helper()
	return fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/dht/ring":
			h(w, r)
		case level == 0:
			w.WriteHeader(http.StatusForbidden)
		default:
			fmt.Fprintf(w, `{"cluster":"c","level":%d}`, level)
		}
	})
}

// fakeServerClient is fakeNodeClient without the header, like a proxy that responds by itself.
func fakeServerClient(t *testing.T, h http.HandlerFunc) *client.Client {
	t.Helper()
	if network, ok := networks.Load(t); ok {
		return newClient(t, network.(*client.PipeNetwork).Serve(h))
	}
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return newClient(t, server.Listener.Addr().String())
}

// newClient is client.New for the fake servers of a test.
func newClient(t *testing.T, address string, more ...string) *client.Client {
	if network, ok := networks.Load(t); ok {
		return network.(*client.PipeNetwork).Client(address, more...)
	}
	c := client.New(address, more...)
	t.Cleanup(c.Close)
	return c
}

// networks has the *client.PipeNetwork of each *testing.T that is simulated.
var networks sync.Map

// simulated runs a test in simulated time, with its fake servers behind pipes.
func simulated(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		networks.Store(t, client.NewPipeNetwork(t))
		test(t)
	})
}

type recordedRequest struct {
	method, uri, body string
	header            http.Header
}

// recordRequest returns a handler that stores the request and calls respond.
func recordRequest(into *recordedRequest, respond func(h http.Header, w io.Writer)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		*into = recordedRequest{r.Method, r.RequestURI, string(body), r.Header}
		respond(w.Header(), w)
	}
}

// expectKind fails the test unless err is of that kind, and not of the opposite one.
func expectKind(t *testing.T, op string, err, want error) {
	t.Helper()
	var detail *client.Error
	if !errors.As(err, &detail) || !errors.Is(err, want) {
		t.Fatalf("%s: got %v, want a *client.Error that is %q", op, err, want)
	}
	if errors.Is(err, client.ErrUnknown) == errors.Is(err, client.ErrNotDone) {
		t.Errorf("%s: %v is both unknown and not done, or neither", op, err)
	}
}
