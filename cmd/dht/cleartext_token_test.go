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

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi/client"
)

// twoNodes are two servers that act as nodes. The user names the first one, and its answers name the second
// one. The address of the second one is not known to be this machine, so others could read what is sent
// there. The first one breaks off long answers, so commands continue at the second one.
type twoNodes struct {
	named, told string // host:port
	asked       atomic.Int64
	readable    atomic.Int64 // requests with a token to the second
}

func newTwoNodes(t *testing.T, breaks func()) *twoNodes {
	n := new(twoNodes)
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			n.readable.Add(1)
		}
		n.answer(w, r, breaks)
	}))
	t.Cleanup(second.Close)
	_, port, _ := net.SplitHostPort(second.Listener.Addr().String())
	n.told = "0.0.0.0:" + port
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.answer(w, r, breaks) }))
	t.Cleanup(first.Close)
	n.named = first.Listener.Addr().String()
	return n
}

func (n *twoNodes) answer(w http.ResponseWriter, r *http.Request, breaks func()) {
	w.Header().Set("DHT-Served-By", "a")
	switch {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":3,"replicas":1},"peers":[{"name":"a","address":%q},{"name":"b","address":%q}]}`,
			n.named, n.told)
	case r.URL.Path == "/db" && r.Method == http.MethodPost: // a delete
		fmt.Fprintln(w, `{"status":200}`)
	case r.URL.Path == "/db" || r.URL.Path == "/dht/status":
		if n.asked.Add(1) == 4 {
			breaks()
		}
		panic(http.ErrAbortHandler)
	}
}

func TestATokenGoesNowhereWhereItCouldBeRead(t *testing.T) {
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
			p := &program{stdout: &printed, stderr: &printed, lookup: lookupIn(nil)}
			p.run(ctx, append(strings.Fields(c.line), "--addr", address))
			return printed.String()
		}
		if text := run(n.named); n.readable.Load() > 0 || !strings.Contains(text, c.says) {
			t.Errorf("dht %s: %d requests with the token could be read; it says %q, want %q", c.line, n.readable.Load(), text, c.says)
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		n = newTwoNodes(t, cancel)
		if text := run(n.named + "," + n.told); n.readable.Load() == 0 || c.says != "" && strings.Contains(text, c.says) {
			t.Errorf("dht %s: the second node is not asked, though the user names it: %q", c.line, text)
		}
	}
}

func TestTopAsksNobodyWhoCouldReadTheToken(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	n := newTwoNodes(t, func() {})
	last := &node.Status{Nodes: []node.NodeStatus{{Address: n.named, Answers: true}, {Address: n.told, Answers: true}}}
	if _, err := anyStatus(t.Context(), client.New(n.named), last); err == nil || n.readable.Load() > 0 {
		t.Errorf("%d requests with the token could be read, error %v", n.readable.Load(), err)
	}
	if _, _ = anyStatus(t.Context(), client.New(n.named, n.told), last); n.readable.Load() == 0 {
		t.Error("the node that the user names is not asked")
	}
}
