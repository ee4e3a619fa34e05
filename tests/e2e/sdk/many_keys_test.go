//go:build e2e

package sdk_test

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/harness"
)

// manyKeysProxies are functions that change how a proxy passes on batches and listings.
var manyKeysProxies = map[string]func(*httputil.ReverseProxy){
	"a proxy": func(*httputil.ReverseProxy) {},
	"a proxy that replaces Accept": func(p *httputil.ReverseProxy) {
		rewrite := p.Rewrite
		p.Rewrite = func(r *httputil.ProxyRequest) {
			rewrite(r)
			if r.In.URL.Path == "/db" {
				r.Out.Header.Set("Accept", "application/x-ndjson")
			}
		}
	},
	"a proxy that cuts off every other read": func(p *httputil.ReverseProxy) {
		var reads atomic.Int64
		p.ModifyResponse = func(resp *http.Response) error {
			body, err := io.ReadAll(resp.Body)
			isLongRead := len(body) > 100_000 || (resp.Request.URL.Query().Has("limit") && len(body) > 10_000)
			if isLongRead && resp.Request.URL.Path == "/db" && reads.Add(1)%2 == 1 {
				body = body[:len(body)-3] // the response ends properly, but its last item does not
				resp.Header.Del("Content-Length")
			}
			resp.Body = io.NopCloser(bytes.NewReader(body))
			return err
		}
	},
}

// newProxy returns a proxy that buffers requests, as nginx does. Otherwise net/http would discard the rest of a batch
// when the node sends its first results.
func newProxy(n *harness.Node) *httputil.ReverseProxy {
	rewrite := func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: n.Address()})
		if body, _ := io.ReadAll(r.In.Body); len(body) > 0 { // the client reports a body that broke off
			r.Out.Body = io.NopCloser(bytes.NewReader(body))
		}
	}
	return &httputil.ReverseProxy{Rewrite: rewrite, ErrorLog: log.New(io.Discard, "", 0)}
}

func expectSameOutput(t *testing.T, how, got, want string) {
	t.Helper()
	same := 0
	for same < min(len(got), len(want)) && got[same] == want[same] {
		same++
	}
	if from := max(same-50, 0); got != want {
		t.Errorf("%s: got %.200s, want %.200s, from byte %d", how, got[from:], want[from:], from)
	}
}

// The last release's clients read lines of JSON, and today's read raw records and JSON pages.
func TestBatchesAndListingsMatchReleasedClients(t *testing.T) {
	t.Parallel()
	withEachScript(t, "many_keys.py", "many_keys.mjs", func(t *testing.T, clients, script string) {
		n := harness.Start(t, "peer1", "--partitions", "4")
		run := func(clients, address string) string {
			return string(runScript(t, clients, []string{"DHT_ADDR=" + address}, script, "p/"))
		}

		want := run(releasedClients(t), n.Address())
		expectSameOutput(t, "directly", run(clients, n.Address()), want)
		for name, configure := range manyKeysProxies {
			proxy := newProxy(n)
			configure(proxy)
			expectSameOutput(t, "behind "+name, run(clients, harness.NewServer(t, proxy).URL), want)
		}
	})
}

func TestBatchesAndListingsInBrowserMatchReleasedClient(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	want := string(runScript(t, releasedClients(t), []string{"DHT_ADDR=" + n.Address()}, "many_keys.mjs", "p/"))

	reported := make(chan []byte, 1)
	mux := http.NewServeMux()
	mux.Handle("/", newProxy(n))
	mux.Handle("/testdata/", http.FileServer(http.Dir(".")))
	mux.HandleFunc("/report", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		reported <- body
	})

	page := chromium.OpenPage(t, harness.NewServer(t, mux).URL+"/healthz")
	page.Run(`void Promise.all([import("/client/dht.js"), import("/testdata/many_keys.mjs")])
		.then(([{ Table }, { manyKeys }]) => manyKeys(new Table(), "p/")).catch(String)
		.then(body => fetch("/report", { method: "POST", body }))`)
	select {
	case got := <-reported:
		expectSameOutput(t, "in a browser", string(got), strings.TrimSpace(want))
	case <-time.After(time.Minute):
		t.Error("the page has reported nothing for a minute")
	}
}
