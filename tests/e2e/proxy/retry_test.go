//go:build e2e

package proxy_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

func TestNginxDoesNotRetryCLIWrites(t *testing.T) {
	t.Parallel()
	address, writes := webserver.StartLossyProxy(t, harness.Start(t, "peer1", "--partitions", "4"))
	for _, line := range []string{"put k v", "put new v --if-absent", "add n", "expire k 1h", "del k", "del new --if-present", "import -"} {
		r := harness.Exec(t, `{"key":"i","value":"v"}`, append(strings.Fields(line), "--addr", address)...)
		if got := writes.Swap(0); got != 1 || r.Exit != 5 {
			t.Errorf("dht %s: %d writes, and %+v; want one, with an unknown outcome", line, got, r)
		}
	}
}

// nginx repeats a DELETE whose connection breaks. The client sees only the second response, which is a node's 503.
func TestCLIReportsOriginalResultWhenNginxRetriesDelete(t *testing.T) {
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
	address := webserver.StartDefaultNginx(t, upstream)

	if r := harness.Exec(t, "", "del", "k", "--if-present", "--addr", address); r.Exit != 0 || deletes.Load() != 3 {
		t.Errorf("got %+v after %d sends; want the success of the first one, from a third", r, deletes.Load())
	}
}
