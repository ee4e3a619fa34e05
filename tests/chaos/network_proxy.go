package chaos

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// proxy stands in front of one node. It keeps its address while the node does not run.
type proxy struct {
	network *network
	name    string
	address string // that the node advertises

	mu sync.Mutex // guards ln
	ln net.Listener
}

// serve carries connections to the node at target from now on.
func (p *proxy) serve(target string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	ln, err := net.Listen("tcp", p.address)
	if err != nil {
		return fmt.Errorf("proxy of %s: %w", p.name, err)
	}
	p.ln = ln
	p.network.running.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return // refuse closed it
			}
			p.network.running.Go(func() { p.forward(nc, target) })
		}
	})
	return nil
}

// refuse makes the proxy refuse new connections, as if no process listened there.
func (p *proxy) refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ln != nil {
		p.ln.Close()
		p.ln = nil
	}
}

// handshakeTimeout is how long a caller may take for its first request, and how long the proxy may take to connect
// to its node.
const handshakeTimeout = 5 * time.Second

// forward carries one connection until it ends.
func (p *proxy) forward(in net.Conn, target string) {
	defer in.Close()
	head, r, err := readRequest(in)
	if err != nil {
		return
	}
	var hello struct {
		Kind string
		From struct{ Address string }
	}
	json.Unmarshal([]byte(r.Header.Get("Dht-Hello")), &hello) // in any other request the caller is not known
	l := &link{
		network: p.network, caller: hello.From.Address, to: p.name, kind: hello.Kind,
		closed: make(chan struct{}), in: in,
	}
	if l.out, err = net.DialTimeout("tcp", target, handshakeTimeout); err != nil {
		abort(in)
		return
	}
	defer l.close()
	if !p.network.addLink(l) {
		return
	}
	defer p.network.removeLink(l)
	l.forward(head)
}

// readRequest reads the request that begins a connection. It also returns everything that it has read.
func readRequest(in net.Conn) ([]byte, *http.Request, error) {
	in.SetReadDeadline(time.Now().Add(handshakeTimeout))
	defer in.SetReadDeadline(time.Time{})
	var head bytes.Buffer
	r, err := http.ReadRequest(bufio.NewReader(io.TeeReader(io.LimitReader(in, 16<<10), &head)))
	return head.Bytes(), r, err
}

// abort closes a connection so that the other side's next write fails.
func abort(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		tcp.SetLinger(0)
	}
	nc.Close()
}
