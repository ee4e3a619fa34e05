package client

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/frame"
)

const (
	// askInterval limits how often a node is asked whether it supports multiplexing.
	askInterval = time.Second
	// askIntervalAfterRejection replaces askInterval after a proxy has forwarded the offer of multiplexing but rejected
	// the connection preface. The proxy logs each such rejection.
	refusalInterval = 10 * time.Minute
)

// muxLink manages the multiplexed connection to one node. The connection is opened in the background once calls
// overlap, so no call waits for it.
type link struct {
	shared atomic.Pointer[sharedConn]

	mu          sync.Mutex
	nextAsk     time.Time
	stopOpening context.CancelFunc // nil unless the connection is being opened
}

func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopOpening != nil {
		l.stopOpening()
	}
	shared := l.shared.Swap(nil)
	if shared != nil {
		shared.retire()
	}
}

// muxConn returns the multiplexed connection, or nil if there is none or it is retired.
func (l *link) sharedConn() *sharedConn {
	shared := l.shared.Load()
	if shared == nil || shared.retired.Load() {
		return nil
	}
	return shared
}

// shouldAsk reports whether a request should ask the node if it supports multiplexing.
func (l *link) shouldAsk() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.shouldAskLocked()
}

func (l *link) shouldAskLocked() bool {
	return l.stopOpening == nil && l.sharedConn() == nil && !time.Now().Before(l.nextAsk)
}

// learn handles the response to a request that asked about multiplexing. If the node supports it, learn starts to open
// the connection.
func (l *link) learn(n *node, resp *http.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.shouldAskLocked() {
		return
	}
	l.nextAsk = time.Now().Add(askInterval)

	// The hosts differ if the address contains a password. Keep using net/http then, which turns the password into a
	// header.
	target := resp.Request.URL
	if resp.Header[frame.Announcement] == nil || resp.Close || target.Host != n.address {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), idleTimeout)
	l.stopOpening = cancel
	go l.open(ctx, n.pool.transport, target)
}

func (l *link) open(ctx context.Context, transport *http.Transport, target *url.URL) {
	shared, err := dialShared(ctx, transport, target)

	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case errors.Is(err, errNoNode):
		l.nextAsk = time.Now().Add(refusalInterval)
	case err != nil:
	case ctx.Err() != nil:
		shared.retire()
	default:
		l.shared.Store(shared)
	}
	l.stopOpening()
	l.stopOpening = nil
}

// dialMux opens a multiplexed connection with the transport's dialer and TLS settings, and exchanges the prefaces.
func dialShared(ctx context.Context, transport *http.Transport, target *url.URL) (*sharedConn, error) {
	address := target.Host
	if target.Port() == "" {
		address = net.JoinHostPort(target.Hostname(), target.Scheme) // "http" and "https" are valid port names
	}
	socket, err := transport.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()

	conn := socket
	if target.Scheme == "https" {
		cfg := transport.TLSClientConfig.Clone()
		cfg.ServerName = target.Hostname()
		conn = tls.Client(socket, cfg)
	}

	reply := make([]byte, len(frame.Preface))
	_, err = io.WriteString(conn, frame.Preface)
	if err == nil {
		_, err = io.ReadFull(conn, reply)
	}
	if err == nil && string(reply) != frame.Preface {
		err = errNoNode
	}
	if err != nil {
		_ = socket.Close()
		return nil, err
	}
	return newSharedConn(conn, socket), nil
}
