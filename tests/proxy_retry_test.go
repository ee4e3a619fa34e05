package tests

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// startDefaultNginx starts nginx with its defaults and two upstreams that are the same server, and returns its address.
func startDefaultNginx(t *testing.T, upstream *httptest.Server) string {
	t.Helper()
	address := proxies[0].start(t, `
		upstream dht { server 10.0.0.1:9876 max_fails=0; server 10.0.0.2:9876 max_fails=0; }
		server { listen 80; location / { proxy_pass http://dht; } }`, upstream.Listener.Addr().String())
	c := harness.NewClient(address)
	defer c.Close()
	harness.Await(t, 20*time.Second, "nginx responds", c.CheckReady)
	return address
}

// startLossyProxy starts nginx with its defaults and two upstreams. Both lead to the node, and break the connection
// after the node has executed a write. It returns the address of nginx and the count of those writes.
//
// They hide the feature level, so clients send no idempotency keys, with which a retry would be harmless.
func startLossyProxy(t *testing.T, n *harness.Node) (address string, writes *atomic.Int32) {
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
	address = startDefaultNginx(t, upstream)
	c := harness.NewClient(address)
	defer c.Close()
	_, _ = c.Do("DELETE", "/db/k", nil) // 502
	if got := writes.Swap(0); got != 2 {
		t.Fatalf("nginx sent a DELETE %d times, so this test shows nothing", got)
	}
	return address, writes
}

func TestNginxRetriesNoCLIWrite(t *testing.T) {
	t.Parallel()
	address, writes := startLossyProxy(t, harness.Start(t, "peer1", "--partitions", "4"))
	for _, line := range []string{"put k v", "put new v --if-absent", "add n", "expire k 1h", "del k", "del new --if-present", "import -"} {
		r := harness.Exec(t, `{"key":"i","value":"v"}`, append(strings.Fields(line), "--addr", address)...)
		if got := writes.Swap(0); got != 1 || r.Exit != 5 {
			t.Errorf("dht %s: %d writes, and %+v; want one, with an unknown outcome", line, got, r)
		}
	}
}

// nginx repeats a DELETE whose connection breaks. The client sees only the second response, which is a node's 503.
func TestCLISettlesDeleteThatNginxHasRepeated(t *testing.T) {
	t.Parallel()
	harness.Need(t, "nginx")
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Client.Put("k", "v"))
	var deletes atomic.Int32
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodDelete {
			forward.ServeHTTP(w, r)
			return
		}
		switch deletes.Add(1) {
		case 1:
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case 2:
			w.Header().Set("DHT-Served-By", "peer2")
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(upstream.Close)
	address := startDefaultNginx(t, upstream)
	if r := harness.Exec(t, "", "del", "k", "--if-present", "--addr", address); r.Exit != 0 || deletes.Load() != 3 {
		t.Errorf("got %+v after %d sends; want the success of the first one, from a third", r, deletes.Load())
	}
}

func TestNginxRetriesNoSDKWrite(t *testing.T) {
	t.Parallel()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		address, writes := startLossyProxy(t, harness.Start(t, "peer1", "--partitions", "4"))
		for _, c := range []struct {
			call string
			args args
		}{
			{"put", args{"key": "k", "value": "v", "absent": true}}, {"add", args{"key": "n", "by": 1}}, {"renew", args{"key": "k", "ttl": 60}},
			{"delete", args{"key": "k", "version": 7}}, {"delete", args{"key": "k"}},
		} {
			d.expect(t, target{Nodes: []string{address}}, c.call, c.args, "Unknown")
			if got := writes.Swap(0); got != 1 {
				t.Errorf("%v: %d writes, want one", c, got)
			}
		}
	})
}
