//go:build e2e

package webserver

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// StartDefaultNginx starts nginx with its defaults and two upstreams that are the same server, and returns its address.
func StartDefaultNginx(t *testing.T, upstream *httptest.Server) string {
	t.Helper()
	address := Nginx.Start(t, `
		upstream dht { server 10.0.0.1:9876 max_fails=0; server 10.0.0.2:9876 max_fails=0; }
		server { listen 80; location / { proxy_pass http://dht; } }`, upstream.Listener.Addr().String())
	c := harness.NewClient(address)
	defer c.Close()
	harness.Await(t, 20*time.Second, "nginx responds", c.CheckReady)
	return address
}

// StartLossyProxy starts nginx with its default settings and two upstreams. Both forward to the node, but drop the
// connection after the node has executed a write. It returns nginx's address and a counter of those writes.
//
// Idempotency keys would make nginx's retries harmless, so the upstreams hide the node's feature level to keep clients
// from sending them.
func StartLossyProxy(t *testing.T, n *harness.Node) (address string, writes *atomic.Int32) {
	t.Helper()
	harness.Need(t, "nginx")

	writes = new(atomic.Int32)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			http.NotFound(w, r)
			return
		}
		if r.Method == http.MethodGet {
			forward.ServeHTTP(w, r)
			return
		}

		forward.ServeHTTP(httptest.NewRecorder(), r)
		writes.Add(1)
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(upstream.Close)
	address = StartDefaultNginx(t, upstream)

	c := harness.NewClient(address)
	defer c.Close()
	_, _ = c.Do("DELETE", "/db/k", nil) // expected to fail with 502
	if got := writes.Swap(0); got != 2 {
		t.Fatalf("nginx sent a DELETE %d times, so this test shows nothing", got)
	}
	return address, writes
}
