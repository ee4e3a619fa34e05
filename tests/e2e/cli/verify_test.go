//go:build e2e

package cli_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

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
	if p.reads[r.URL.Path]++; resp.Header().Get("DHT-Found") != "false" && resp.Header().Get("ETag") != "" && p.cached[r.URL.Path] == nil {
		p.cached[r.URL.Path] = resp
	} else if old := p.cached[r.URL.Path]; old != nil && p.reads[r.URL.Path] == staleRead {
		resp = old
	}
	maps.Copy(w.Header(), resp.Header())
	w.WriteHeader(resp.Code)
	_, _ = w.Write(resp.Body.Bytes())
}

func TestVerifyLetsHotKeysDecideTransactions(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)

	harness.Await(t, time.Minute, "a hot key has decided a transaction", func() error {
		harness.RunCLI(t, nodes[0], harness.ExitOK, "verify", "--time", "1s")
		return harness.CheckHotKeysDecided(nodes...)
	})
}

func TestVerifyDetectsStaleReads(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 2)
	direct := harness.Exec(t, "", "verify", "--time", "1s", "--addr", nodes[0].Address())
	if direct.Exit != 0 || !strings.HasPrefix(direct.Stdout, "linearizable: ") || !strings.Contains(direct.Stdout, " are strictly serializable: ") ||
		!strings.Contains(direct.Stdout, " checked against the reads and writes, 0 failed") {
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

// verifyBehind runs dht verify through a proxy, which passes transactions to intercept.
func verifyBehind(t *testing.T, intercept func(http.ResponseWriter, *http.Request, http.Handler), args ...string) harness.Result {
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: harness.Start(t, "peer1").Address()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("atomic") {
			intercept(w, r, node)
		} else {
			node.ServeHTTP(w, r)
		}
	}))
	defer proxy.Close()
	front, stop := harness.HidePeers(proxy.Listener.Addr().String())
	defer stop()
	return harness.Exec(t, "", append([]string{"verify", "--addr", front}, args...)...)
}

func TestVerifyDetectsPartlyAppliedTransaction(t *testing.T) {
	t.Parallel()
	r := verifyBehind(t, func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		body, _ := io.ReadAll(r.Body)
		lines := bytes.SplitAfter(body, []byte("\n"))
		var first struct{ Op, Key string }
		if json.Unmarshal(lines[0], &first) == nil && first.Op == "put" { // this write is lost
			lines[0] = []byte(`{"op":"get","key":"` + first.Key + `"}` + "\n")
		}
		body = bytes.Join(lines, nil)
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		node.ServeHTTP(w, r)
	}, "--time", "3s")
	if r.Exit != 1 || !strings.HasPrefix(r.Stdout, "NOT LINEARIZABLE: transactions ") || !strings.Contains(r.Stdout, "write verify-") {
		t.Errorf("got %+v", r)
	}
}

func TestVerifyReportsWhenTransactionsWereNotChecked(t *testing.T) {
	t.Parallel()
	olderRelease := func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		http.Error(w, "unknown parameter atomic", http.StatusBadRequest)
	}
	r := verifyBehind(t, olderRelease, "--time", "1s")
	if r.Exit != 0 || !strings.Contains(r.Stdout, "\n0 requests failed") || !strings.Contains(r.Stdout, "transactions were not checked") ||
		!strings.Contains(r.Stdout, "unknown parameter atomic") {
		t.Errorf("got %+v", r)
	}
	if r := verifyBehind(t, olderRelease, "--time", "1s", "--output", "json"); r.Exit != 0 || !strings.Contains(r.Stdout, `"not checked"`) {
		t.Errorf("as JSON: got %+v", r)
	}
}

// The nodes advertise IP addresses, but their certificate is for localhost. That name reaches the first two nodes, so
// dht verify must use them and skip the third.
func TestVerifyOverTLSUsesHostNames(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	var nodes []*harness.Node
	for i, host := range []string{"127.0.0.1", "127.0.0.1", "127.0.0.2"} {
		nodes = append(nodes, harness.StartSpec(t, harness.Spec{
			Name: fmt.Sprint("peer", i+1), Host: host, Args: []string{"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")},
		}))
	}
	harness.AwaitSettled(t, harness.JoinAll(t, nodes))
	r := harness.Shell(t, `DHT_CA="$1" DHT_ADDR="$2" "$0" verify --time 1s`, ca.File("ca.crt"), fmt.Sprint("localhost:", nodes[0].Port))
	if r.Exit != 0 || !strings.Contains(r.Stdout, "\n0 requests failed") ||
		!strings.Contains(r.Stderr, "through peer1, peer2, for") || !strings.Contains(r.Stderr, "1 other nodes are skipped, because their certificate") {
		t.Errorf("got %+v", r)
	}
}

func TestVerifyNeedsPermissionsOnlyForItsKeys(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "verifier", "read:verify-", "write:verify-")
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--tokens", tokens.Path}})
	r := tokens.RunAs(t, "verifier", n, "verify", "--time", "1s")
	if r.Exit != 0 || !strings.Contains(r.Stdout, " are strictly serializable: ") || !strings.Contains(r.Stdout, ", 0 failed, ") {
		t.Errorf("got %+v", r)
	}
}
