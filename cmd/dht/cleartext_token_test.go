package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi/client"
)

// twoNodes are two fake nodes. The user names the seed, whose partition map names the other one. That address is
// not a loopback address, so a token sent there without TLS counts as leaked. Both abort listings, watches and
// status requests, which makes commands try the other node. The fourth abort calls interrupt.
type twoNodes struct {
	seed, discovered string // host:port
	aborted          atomic.Int64
	leaked           atomic.Int64 // requests with a token at the discovered node
}

func newTwoNodes(t *testing.T, interrupt func()) *twoNodes {
	n := new(twoNodes)
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			n.leaked.Add(1)
		}
		n.respond(w, r, interrupt)
	}))
	t.Cleanup(second.Close)
	_, port, _ := net.SplitHostPort(second.Listener.Addr().String())
	n.discovered = "0.0.0.0:" + port
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.respond(w, r, interrupt) }))
	t.Cleanup(first.Close)
	n.seed = first.Listener.Addr().String()
	return n
}

func (n *twoNodes) respond(w http.ResponseWriter, r *http.Request, interrupt func()) {
	w.Header().Set("DHT-Served-By", "a")
	switch {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":3,"replicas":1},"peers":[{"name":"a","address":%q},{"name":"b","address":%q}]}`,
			n.seed, n.discovered)
	case r.URL.Path == "/db" && r.Method == http.MethodPost: // a delete
		fmt.Fprintln(w, `{"status":200}`)
	case r.URL.Path == "/db" || r.URL.Path == "/dht/status":
		if n.aborted.Add(1) == 4 {
			interrupt()
		}
		panic(http.ErrAbortHandler)
	}
}

func TestTokenIsNotSentInCleartextToDiscoveredNodes(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	file := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct{ line, says string }{
		{"watch k", ""}, {"backup " + file, "other nodes are not asked"}, {"verify -t 100ms", "1 other nodes are not asked"},
		{"bench --all-nodes -t 100ms --keys 1", "could be read"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := newTwoNodes(t, cancel)
		run := func(address string) string {
			var printed bytes.Buffer
			p := &program{stdout: &printed, stderr: &printed, lookupEnv: fakeEnv(nil)}
			p.run(ctx, append(strings.Fields(c.line), "--addr", address))
			return printed.String()
		}
		if text := run(n.seed); n.leaked.Load() > 0 || !strings.Contains(text, c.says) {
			t.Errorf("dht %s: %d requests leaked the token; it says %q, want %q", c.line, n.leaked.Load(), text, c.says)
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		n = newTwoNodes(t, cancel)
		if text := run(n.seed + "," + n.discovered); n.leaked.Load() == 0 || c.says != "" && strings.Contains(text, c.says) {
			t.Errorf("dht %s: the second node got no request, though --addr names it: %q", c.line, text)
		}
	}
}

func TestTokenIsNotSentInCleartextByTop(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	n := newTwoNodes(t, func() {})
	last := &status.Status{Nodes: []status.NodeStatus{{Address: n.seed, Answers: true}, {Address: n.discovered, Answers: true}}}
	if _, err := fetchStatusFromAny(t.Context(), client.New(n.seed), last); err == nil || n.leaked.Load() > 0 {
		t.Errorf("%d requests leaked the token, error %v", n.leaked.Load(), err)
	}
	if _, _ = fetchStatusFromAny(t.Context(), client.New(n.seed, n.discovered), last); n.leaked.Load() == 0 {
		t.Error("the second node got no request, though the client was given its address")
	}
}
