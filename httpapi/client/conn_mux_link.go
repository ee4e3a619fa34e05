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
	askIntervalAfterRejection = 10 * time.Minute
)

// muxLink manages the multiplexed connection to one node. The connection is opened in the background once calls
// overlap, so no call waits for it.
type muxLink struct {
	mux atomic.Pointer[muxConn]

	mu          sync.Mutex
	nextAsk     time.Time
	stopOpening context.CancelFunc // nil unless the connection is being opened
}

func (l *muxLink) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopOpening != nil {
		l.stopOpening()
	}
	mux := l.mux.Swap(nil)
	if mux != nil {
		mux.retire()
	}
}

// muxConn returns the multiplexed connection, or nil if there is none or it needs to be replaced.
func (l *muxLink) muxConn() *muxConn {
	mux := l.mux.Load()
	if mux == nil || mux.retired.Load() || mux.isSilent.Load() {
		return nil
	}
	return mux
}

// available returns the multiplexed connection if it can take another request, and otherwise nil.
func (l *muxLink) available() *muxConn {
	if mux := l.mux.Load(); mux != nil && mux.isAvailable() {
		return mux
	}
	return nil
}

// shouldAsk reports whether a request should ask the node if it supports multiplexing.
func (l *muxLink) shouldAsk() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.shouldAskLocked()
}

func (l *muxLink) shouldAskLocked() bool {
	return l.stopOpening == nil && l.muxConn() == nil && !time.Now().Before(l.nextAsk)
}

// learn handles the response to a request that asked about multiplexing. If the node supports it, learn starts to open
// the connection.
func (l *muxLink) learn(n *node, resp *http.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.shouldAskLocked() {
		return
	}
	l.nextAsk = time.Now().Add(askInterval)

	// If the address contains a password, target.Host differs from n.address. Do not multiplex then, because only
	// net/http turns the password into a header.
	target := resp.Request.URL
	if resp.Header[frame.Announcement] == nil || resp.Close || target.Host != n.address {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), idleTimeout)
	l.stopOpening = cancel
	go l.open(ctx, n, target)
}

func (l *muxLink) open(ctx context.Context, n *node, target *url.URL) {
	mux, err := dialMux(ctx, n.pool.transports().main, target)

	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case errors.Is(err, errNoNode):
		l.nextAsk = time.Now().Add(askIntervalAfterRejection)
	case err != nil:
	case ctx.Err() != nil:
		mux.retire()
	default:
		mux.wakeCalls = n.pacer.wake
		if old := l.mux.Swap(mux); old != nil {
			old.retire()
		}
		n.pacer.wake(frame.MaxInFlight)
	}
	l.stopOpening()
	l.stopOpening = nil
}

// dialMux opens a multiplexed connection with the transport's dialer and TLS settings, and exchanges the prefaces.
func dialMux(ctx context.Context, transport *http.Transport, target *url.URL) (*muxConn, error) {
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
	return newMuxConn(conn, socket), nil
}
