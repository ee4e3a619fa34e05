package harness

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"time"
)

// Proxy is a reverse proxy between clients and nodes. Like nginx by default, it speaks HTTP/1.0 to the nodes. There
// a response without a length ends when its connection closes, so a truncated response looks complete unless the
// connection is reset.
//
// Set the fields before the first request.
type Proxy struct {
	// IgnoreReset makes the proxy treat even a reset as the end of a complete response. Then a node has no way to
	// signal truncation. nginx behaves like this when it connects to the node by TLS.
	IgnoreReset bool
	// OnLongResponse, if set, is called when longResponseBytes of a response have been forwarded.
	OnLongResponse func(node, path string)
	// MaxAttempts limits how many times the proxy sends a request that gets no response, like nginx's
	// proxy_next_upstream. 0 means once. If all attempts fail, the client's connection is aborted.
	MaxAttempts int
	// BeforeAttempt, if set, is called before each attempt, counted from 1. It returns the body to send and the
	// timeout for the whole response.
	BeforeAttempt func(attempt int, body []byte) (send []byte, timeout time.Duration)

	next   func() string
	server *httptest.Server
}

const longResponseBytes = 1 << 20

// NewProxy starts a proxy that calls next to choose the node's address for each attempt. The caller must close it.
func NewProxy(next func() string) *Proxy {
	p := &Proxy{next: next}
	p.server = httptest.NewServer(p)
	return p
}

func (p *Proxy) Address() string { return p.server.Listener.Addr().String() }

// Close closes all connections and waits for the requests in flight.
func (p *Proxy) Close() {
	p.server.CloseClientConnections()
	p.server.Close()
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	for attempt := 1; err == nil && attempt <= max(p.MaxAttempts, 1); attempt++ {
		if p.attempt(w, r, body, attempt) {
			return
		}
	}
	panic(http.ErrAbortHandler) // aborts the client's connection without a response
}

// attempt sends the request to a node and forwards the response. It returns false if there was none.
func (p *Proxy) attempt(w http.ResponseWriter, r *http.Request, body []byte, attempt int) bool {
	ctx := r.Context()
	if p.BeforeAttempt != nil {
		send, timeout := p.BeforeAttempt(attempt, body)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
		body = send
	}

	node := p.next()
	path := r.URL.RequestURI()
	resp, err := SendHTTP10(ctx, node, r.Method, path, r.Header, body)
	if err != nil {
		return false
	}
	defer resp.Body.Close()

	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, err = io.CopyN(w, resp.Body, longResponseBytes)
	if err == nil {
		if p.OnLongResponse != nil {
			p.OnLongResponse(node, path)
		}
		_, err = io.Copy(w, resp.Body)
	}
	if err != nil && err != io.EOF && !p.IgnoreReset {
		panic(http.ErrAbortHandler) // passes the truncation on to the client
	}
	return true
}

// SendHTTP10 sends an HTTP/1.0 request on a new connection, and returns once the response headers have arrived. The
// connection is closed with the body, or when ctx is done. The receive window is small, so most of a long response
// stays at the node until it is read.
func SendHTTP10(
	ctx context.Context, address, method, path string, header http.Header, body []byte,
) (*http.Response, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	const window = 128 << 10
	_ = nc.(*net.TCPConn).SetReadBuffer(window)
	c := contextConn{nc, context.AfterFunc(ctx, func() { nc.Close() })}

	_, _ = fmt.Fprintf(nc, "%s %s HTTP/1.0\r\nHost: %s\r\nContent-Length: %d\r\n", method, path, address, len(body))
	_ = header.WriteSubset(nc, map[string]bool{"Connection": true, "Content-Length": true, "Host": true})
	_, _ = fmt.Fprintf(nc, "\r\n%s", body) // the node may respond even if a write fails

	resp, err := http.ReadResponse(bufio.NewReader(nc), &http.Request{Method: method})
	if err != nil {
		c.Close()
		return nil, err
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{resp.Body, c}
	return resp, nil
}

// contextConn is a connection that is also closed when a context is done.
type contextConn struct {
	net.Conn
	stop func() bool // from context.AfterFunc
}

func (c contextConn) Close() error {
	c.stop()
	return c.Conn.Close()
}
