package faultinject

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Proxy is the TCP proxy in front of one node. It keeps its address across the node's restarts.
type Proxy struct {
	network *Network
	Name    string
	Address string       // the proxy's listen address, which the node advertises
	pid     atomic.Int64 // the node's latest process ID; 0 if unknown

	mu sync.Mutex // guards ln
	ln net.Listener
}

// SetPID records the node's process ID. If Network.Opaque is set, the proxies need it to tell which node opened a
// connection.
func (p *Proxy) SetPID(pid int) { p.pid.Store(int64(pid)) }

// Serve starts forwarding connections to target, the node's real address.
func (p *Proxy) Serve(target string) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	ln, err := net.Listen("tcp", p.Address)
	if err != nil {
		return fmt.Errorf("proxy of %s: %w", p.Name, err)
	}
	p.ln = ln

	p.network.running.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return // closed by Refuse
			}
			p.network.running.Go(func() { p.forward(nc, target) })
		}
	})
	return nil
}

// Refuse closes the listener, so that new connections are refused.
func (p *Proxy) Refuse() {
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
func (p *Proxy) forward(in net.Conn, target string) {
	defer in.Close()
	l := &link{network: p.network, to: p.Name, closed: make(chan struct{}), in: in}
	head, err := l.identify()
	if err != nil {
		return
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

// identify finds out the caller and the kind of a new link. It returns the bytes that it has consumed.
func (l *link) identify() (head []byte, err error) {
	if l.network.Opaque {
		// Skip the expensive process lookup for clients. They open hundreds of connections when their calls time out,
		// and the lookups would use up the CPU that the cluster needs to recover.
		head, err = readFirstPacket(l.in)
		if err == nil && !isClientTLSHello(head) {
			l.caller, err = l.network.callerOf(l.in)
		}
		return head, err
	}

	head, r, err := readRequest(l.in)
	const muxPreface = "\x00dht-merge\r\n"
	if bytes.HasPrefix(head, []byte(muxPreface)) {
		return head, nil // a client's multiplexed connection, which is not HTTP
	}
	if err != nil {
		return nil, err
	}
	var hello struct {
		Kind string
		From struct{ Address string }
	}
	json.Unmarshal([]byte(r.Header.Get("Dht-Hello")), &hello) // without the header, the caller is an outsider
	l.caller = hello.From.Address
	l.kind = hello.Kind
	return head, nil
}

// readFirstPacket returns the caller's first write, which loopback delivers in one piece.
func readFirstPacket(in net.Conn) ([]byte, error) {
	in.SetReadDeadline(time.Now().Add(handshakeTimeout))
	defer in.SetReadDeadline(time.Time{})
	packet := make([]byte, 4<<10)
	n, err := in.Read(packet)
	return packet[:n], err
}

// isClientTLSHello reports whether packet is a TLS ClientHello from a client. Nodes are recognized by their ALPN protocol.
func isClientTLSHello(packet []byte) bool {
	const (
		handshakeRecord = 22
		nodeProtocol    = "pipelinedht-node"
	)
	return packet[0] == handshakeRecord && !bytes.Contains(packet, []byte(nodeProtocol))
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
