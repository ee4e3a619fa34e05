//go:build e2e

package sdk_test

import (
	"bytes"
	"io"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// relay is a TCP proxy that gives one node several addresses. It can hold a request back, and deliver it after the
// client has closed the connection.
type relay struct {
	t    *testing.T
	node string
	held chan []byte // receives the held request once the client has disconnected

	accepted atomic.Int64 // connections accepted on all addresses

	mu     sync.Mutex
	seen   []byte         // all bytes received from clients
	toHold *regexp.Regexp // matches the next request to hold; nil: none
	silent net.Listener   // the listener that held a request and stopped forwarding
}

func newRelay(t *testing.T, node string) *relay {
	return &relay{t: t, node: node, held: make(chan []byte, 1)}
}

// listen returns a new address for the node. Holding a request makes the whole address unresponsive, or only that
// connection if isBalancer is set.
func (r *relay) listen(isBalancer bool) string {
	ln := harness.Listen(r.t)
	r.t.Cleanup(func() { ln.Close() })

	go func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			r.accepted.Add(1)
			go r.forward(ln, in, isBalancer)
		}
	}()
	return ln.Addr().String()
}

func (r *relay) forward(ln net.Listener, in net.Conn, isBalancer bool) {
	defer in.Close()
	out, err := net.Dial("tcp", r.node)
	if err != nil {
		return
	}
	defer out.Close()
	go func() { _, _ = io.Copy(in, out) }()

	packet := make([]byte, 32<<10)
	for {
		n, err := in.Read(packet)
		if err != nil {
			return
		}

		holds, isSilent := r.inspect(ln, packet[:n])
		if holds {
			rest, _ := io.ReadAll(in)
			r.held <- append(packet[:n], rest...)
			return
		}
		if !isSilent || isBalancer {
			_, _ = out.Write(packet[:n])
		}
	}
}

func (r *relay) inspect(ln net.Listener, packet []byte) (holds, isSilent bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen = append(r.seen, packet...)
	holds = r.toHold != nil && r.toHold.Match(packet)
	if holds {
		r.toHold = nil
		r.silent = ln
	}
	return holds, r.silent == ln
}

// hold makes the relay hold the next request whose start matches a regular expression.
func (r *relay) hold(start string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.toHold = regexp.MustCompile("^" + start)
}

func (r *relay) hasSeen(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Contains(r.seen, []byte(text))
}

// deliver waits until the client has abandoned the held request, then sends it to the node and waits for the response.
func (r *relay) deliver() {
	r.t.Helper()
	var request []byte
	select {
	case request = <-r.held:
	case <-time.After(time.Minute):
		r.t.Fatal("the client has closed no connection with a held request")
	}

	out, err := net.Dial("tcp", r.node)
	must(r.t, err)
	defer out.Close()
	must(r.t, out.SetDeadline(time.Now().Add(time.Minute)))
	_, err = out.Write(request)
	must(r.t, err)
	_, err = out.Read(make([]byte, 1))
	must(r.t, err)
}
