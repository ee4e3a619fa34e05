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

// staleProxy stands before a node. Of each key it remembers an early answer, and gives that again much later.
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
	const staleRead = 5 // reads of a key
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
	honest := harness.Exec(t, "", "verify", "--time", "1s", "--addr", nodes[0].Address())
	if honest.Exit != 0 || !strings.HasPrefix(honest.Stdout, "linearizable: ") {
		t.Errorf("honest nodes: got %+v", honest)
	}
	target, err := url.Parse("http://" + nodes[0].Address())
	must(t, err)
	proxy := httptest.NewServer(&staleProxy{
		node: httputil.NewSingleHostReverseProxy(target), cached: make(map[string]*httptest.ResponseRecorder), reads: make(map[string]int),
	})
	defer proxy.Close()
	caught := harness.Exec(t, "", "verify", "--time", "3s", "--addr", strings.TrimPrefix(proxy.URL, "http://"))
	if caught.Exit != 1 || !strings.HasPrefix(caught.Stdout, "NOT LINEARIZABLE: ") || !strings.Contains(caught.Stdout, "\n> ") {
		t.Errorf("with a liar: got %+v", caught)
	}
	harness.VerifyListed(t, nil, nodes...)
}
