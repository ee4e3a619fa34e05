package tests

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
)

// staleProxy breaks linearizability: it caches an early response for each key, and replays it for one later read.
type staleProxy struct {
	node   *httputil.ReverseProxy
	mu     sync.Mutex
	cached map[string]*httptest.ResponseRecorder // by path
	reads  map[string]int
}

func (p *staleProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.HasPrefix(r.URL.Path, "/db/verify-") {
		p.node.ServeHTTP(w, r)
		return
	}
	resp := httptest.NewRecorder()
	p.node.ServeHTTP(resp, r)
	p.mu.Lock()
	defer p.mu.Unlock()
	const staleRead = 5 // which read of a key gets the cached response
	if p.reads[r.URL.Path]++; resp.Header().Get("ETag") != "" && p.cached[r.URL.Path] == nil {
		p.cached[r.URL.Path] = resp
	} else if old := p.cached[r.URL.Path]; old != nil && p.reads[r.URL.Path] == staleRead {
		resp = old
	}
	for name, values := range resp.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(resp.Code)
	_, _ = w.Write(resp.Body.Bytes())
}

func TestVerifyDetectsStaleReads(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)
	direct := harness.Exec(t, "", "verify", "--time", "1s", "--addr", nodes[0].Address())
	if direct.Exit != 0 || !strings.HasPrefix(direct.Stdout, "linearizable: ") {
		t.Errorf("without the proxy: got %+v", direct)
	}
	target, err := url.Parse("http://" + nodes[0].Address())
	must(t, err)
	proxy := httptest.NewServer(&staleProxy{
		node: httputil.NewSingleHostReverseProxy(target), cached: make(map[string]*httptest.ResponseRecorder), reads: make(map[string]int),
	})
	defer proxy.Close()
	stale := harness.Exec(t, "", "verify", "--time", "3s", "--addr", strings.TrimPrefix(proxy.URL, "http://"))
	if stale.Exit != 1 || !strings.HasPrefix(stale.Stdout, "NOT LINEARIZABLE: ") || !strings.Contains(stale.Stdout, "\n> ") {
		t.Errorf("with stale reads: got %+v", stale)
	}
	harness.VerifyListed(t, nil, nodes...)
}
