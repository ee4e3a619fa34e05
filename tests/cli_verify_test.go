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

// liar stands before a node. Of each key it remembers an early answer, and gives that again much later.
type liar struct {
	node *httputil.ReverseProxy
	mu   sync.Mutex
	told map[string]*httptest.ResponseRecorder // by path
	asks map[string]int
}

func (l *liar) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.HasPrefix(r.URL.Path, "/db/verify-") {
		l.node.ServeHTTP(w, r)
		return
	}
	answer := httptest.NewRecorder()
	l.node.ServeHTTP(answer, r)
	l.mu.Lock()
	defer l.mu.Unlock()
	const lieAfter = 5 // reads of a key
	if l.asks[r.URL.Path]++; answer.Header().Get("ETag") != "" && l.told[r.URL.Path] == nil {
		l.told[r.URL.Path] = answer
	} else if old := l.told[r.URL.Path]; old != nil && l.asks[r.URL.Path] == lieAfter {
		answer = old
	}
	for name, values := range answer.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes())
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
	proxy := httptest.NewServer(&liar{
		node: httputil.NewSingleHostReverseProxy(target), told: make(map[string]*httptest.ResponseRecorder), asks: make(map[string]int),
	})
	defer proxy.Close()
	caught := harness.Exec(t, "", "verify", "--time", "3s", "--addr", strings.TrimPrefix(proxy.URL, "http://"))
	if caught.Exit != 1 || !strings.HasPrefix(caught.Stdout, "NOT LINEARIZABLE: ") || !strings.Contains(caught.Stdout, "\n> ") {
		t.Errorf("with a liar: got %+v", caught)
	}
	harness.VerifyListed(t, nil, nodes...)
}
