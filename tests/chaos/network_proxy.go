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

// proxy is the TCP proxy in front of one node. It keeps its address across the node's restarts.
type proxy struct {
	network *network
	name    string
	address string // that the node advertises

	mu sync.Mutex // guards ln
	ln net.Listener
}

// serve starts forwarding connections to target, the node's real address.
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
				return // closed by refuse
			}
			p.network.running.Go(func() { p.forward(nc, target) })
		}
	})
	return nil
}

// refuse closes the listener, so that new connections are refused.
func (p *proxy) refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ln != nil {
		p.ln.Close()
		p.ln = nil
	}
}

// handshakeTimeout bounds both the caller's first request and the proxy's dial to its node.
const handshakeTimeout = 5 * time.Second

// forward proxies one connection until it is closed.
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
	json.Unmarshal([]byte(r.Header.Get("Dht-Hello")), &hello) // without the header, the caller stays unknown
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

// readRequest parses the first request of a connection. It also returns the raw bytes that it has consumed.
func readRequest(in net.Conn) ([]byte, *http.Request, error) {
	in.SetReadDeadline(time.Now().Add(handshakeTimeout))
	defer in.SetReadDeadline(time.Time{})
	var head bytes.Buffer
	r, err := http.ReadRequest(bufio.NewReader(io.TeeReader(io.LimitReader(in, 16<<10), &head)))
	return head.Bytes(), r, err
}

// abort closes a connection with a TCP reset.
func abort(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		tcp.SetLinger(0)
	}
	nc.Close()
}
