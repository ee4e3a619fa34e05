package clitest

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// twoNodes is a pair of fake nodes for detecting leaked tokens. A command is given Seed, and finds Discovered in the
// partition map. Discovered is not a loopback address, so a token sent there without TLS counts as leaked.
//
// Both nodes abort listings, watches and status requests, to make commands fail over. The fourth abort calls interrupt.
type twoNodes struct {
	Seed, Discovered string // host:port
	aborted          atomic.Int64
	Leaked           atomic.Int64 // requests with a token at the discovered node
}

// NewTwoNodes starts both fake nodes, and stops them when the test ends.
func NewTwoNodes(t *testing.T, interrupt func()) *twoNodes {
	n := new(twoNodes)
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			n.Leaked.Add(1)
		}
		n.respond(w, r, interrupt)
	}))
	t.Cleanup(second.Close)
	_, port, _ := net.SplitHostPort(second.Listener.Addr().String())
	n.Discovered = "0.0.0.0:" + port

	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.respond(w, r, interrupt) }))
	t.Cleanup(first.Close)
	n.Seed = first.Listener.Addr().String()
	return n
}

func (n *twoNodes) respond(w http.ResponseWriter, r *http.Request, interrupt func()) {
	w.Header().Set("DHT-Served-By", "a")
	switch {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"cluster":"c","settings":{"partitions":3,"replicas":1},"peers":[{"name":"a","address":%q},{"name":"b","address":%q}]}`,
			n.Seed, n.Discovered)
	case r.URL.Path == "/db" && r.Method == http.MethodPost: // a delete
		fmt.Fprintln(w, `{"status":200}`)
	case r.URL.Path == "/db" || r.URL.Path == "/dht/status":
		if n.aborted.Add(1) == 4 {
			interrupt()
		}
		panic(http.ErrAbortHandler)
	}
}
