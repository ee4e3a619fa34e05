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

// Proxy is a proxy that clients ask in place of the nodes. Like nginx by default, it speaks HTTP/1.0 to the
// nodes. In HTTP/1.0 an answer without a length ends with its connection, so the proxy takes each such end for
// the end of a complete answer. Only a reset of the connection tells the proxy that something is missing.
//
// Set the fields before the first request.
type Proxy struct {
	// Careless: the proxy also takes a reset for the end of an answer. Then no node can tell a client that
	// something is missing. nginx does the same if it connects to the node by TLS.
	IgnoreReset bool
	// Long, unless nil, is called in the middle of each long answer.
	OnLongResponse func(node, path string)
	// MaxAttempts is how often the proxy sends a request until a node answers, like proxy_next_upstream of nginx. 0
	// means once. The client gets no answer if none of the tries does.
	MaxAttempts int
	// Try, unless nil, is called before each try. They are counted from 1. It returns what the proxy sends as
	// the body, and for how long it waits for the whole answer.
	BeforeAttempt func(attempt int, body []byte) (send []byte, timeout time.Duration)

	next   func() string
	server *httptest.Server
}

// longResponseBytes is the length from which an answer counts as long.
const longResponseBytes = 1 << 20

// NewProxy starts a proxy that sends each request to the node at the address that next returns. Close it.
func NewProxy(next func() string) *Proxy {
	p := &Proxy{next: next}
	p.server = httptest.NewServer(p)
	return p
}

// Address returns the host:port that clients ask.
func (p *Proxy) Address() string { return p.server.Listener.Addr().String() }

// Close ends all connections and waits until no request is under way.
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
	panic(http.ErrAbortHandler) // the client's connection ends without an answer
}

// attempt sends the request to a node and passes the answer on. It returns false if there is none.
func (p *Proxy) attempt(w http.ResponseWriter, r *http.Request, body []byte, attempt int) bool {
	ctx := r.Context()
	if p.BeforeAttempt != nil {
		send, timeout := p.BeforeAttempt(attempt, body)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
		body = send
	}
	node, path := p.next(), r.URL.RequestURI()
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
		panic(http.ErrAbortHandler) // the client learns that something is missing
	}
	return true
}

// SendHTTP10 sends a request in HTTP/1.0 on a new connection, and returns the beginning of the answer. Closing
// the answer's body closes the connection, and so does the end of ctx. The receive window is small, so most of
// a long answer stays at the node.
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
	_, _ = fmt.Fprintf(nc, "\r\n%s", body) // after an error there may still be an answer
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

// contextConn ends with a context.
type contextConn struct {
	net.Conn
	stop func() bool // ends the wait for the context
}

func (c contextConn) Close() error {
	c.stop()
	return c.Conn.Close()
}
