// Package httpconn is the connection layer of the HTTP API. It accepts client connections, reads their requests, and
// passes each request to an http.Handler. A request takes one of three paths:
//
//   - The fast path (fastpath.go) parses common requests itself, at a lower cost than net/http.
//   - Any other HTTP request is handed to net/http (fallback.go), and the connection then returns to the fast path.
//   - A multiplexed connection (muxconn.go) carries concurrent requests from our own clients, in binary frames.
//
// The same handler serves all three paths. The few differences that it must handle are in handler.go.
//
// The package also enforces the connection limit (connections.go), and closes idle connections without leaving our
// clients unsure whether a request was executed (dismissal.go). Most tests of this package are in package httpapi,
// where they run with the real handlers.
package httpconn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
)

// Config configures a Server. All fields are required.
type Config struct {
	// Handler serves every request. Requests and their headers are reused, so it must not modify or retain them.
	Handler http.Handler

	// MaxConnections limits the open connections, not counting those in a long poll. At most half as many multiplexed
	// requests run at a time.
	MaxConnections int
	// MaxSockets limits the open connections, including those in a long poll.
	MaxSockets int

	// WithArrival adds a txn.Arrival, if the node needs one, to the context of a new connection. Handlers use it to
	// detect requests that may have waited through a long pause of the node.
	WithArrival func(context.Context) context.Context

	// PrepareRequest returns a copy of r whose context is derived from ctx. The fast path and the multiplexing workers
	// reuse that copy for many requests, so the handler's per-request state can be allocated here once.
	PrepareRequest func(ctx context.Context, r *http.Request) *http.Request

	// Drain tells the handler to end its long-running requests. Shutdown and Close call it before they wait.
	Drain func()

	Logger *slog.Logger
}

// Server manages the client connections of one node. Its methods are safe for concurrent use.
type Server struct {
	cfg     Config
	http    *http.Server
	conns   *connections
	workers *workerPool

	base   context.Context         // parent of every request's context
	cancel context.CancelCauseFunc // cancels base

	mu       sync.Mutex
	listener net.Listener  // nil before Serve
	served   chan struct{} // closed when Serve returns
}

// errClosed is the cause with which Close cancels the requests in flight.
var errClosed = errors.New("the node is stopping")

func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg, conns: newConnections(cfg.MaxConnections)}
	s.conns.sockets = cfg.MaxSockets
	s.workers = &workerPool{freeSlots: min(cfg.MaxConnections, cfg.MaxSockets) / 2}
	s.base, s.cancel = context.WithCancelCause(context.Background())
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveNetHTTP),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       RequestTimeout,
		WriteTimeout:      ResponseTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnState:         s.conns.onConnState,
		BaseContext:       func(net.Listener) context.Context { return s.base },
		ConnContext:       s.connContext,
		ErrorLog:          newErrorLog(cfg.Logger),
	}
	return s
}

// connContext returns the context of the requests on a connection that has just been accepted.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(s.cfg.WithArrival(ctx), connKey{}, c)
}

// Serve accepts connections from ln until Shutdown or Close, and then returns nil. It closes ln. Call it at most once.
func (s *Server) Serve(ln net.Listener) error {
	s.mu.Lock()
	s.listener = ln
	s.served = make(chan struct{})
	s.mu.Unlock()
	defer close(s.served)

	if err := s.http.Serve(clientListener{ln, s}); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// Shed makes clients reconnect. Until finish is called, IsShedding tells the handler to close each connection after its
// response. finish also closes all idle connections, including the spare ones that pools have not used yet.
func (s *Server) Shed() (finish func()) {
	s.conns.isShedding.Store(true)
	return func() {
		s.conns.closeIdle(false)
		s.conns.closeUnused()
		s.conns.isShedding.Store(false)
	}
}

// IsShedding reports whether the handler should add "Connection: close" to its responses, to make clients reconnect.
func (s *Server) IsShedding() bool { return s.conns.isShedding.Load() }

// BeginLongPoll exempts the connection of the request in ctx from the connection limit until end is called. If end
// returns false, the server is over the limit, and the handler should close the connection.
func (s *Server) BeginLongPoll(ctx context.Context) (end func() (withinLimit bool)) {
	conn, _ := ctx.Value(connKey{}).(net.Conn)
	s.conns.beginWaiting(conn)
	return func() bool { return s.conns.endWaiting(conn) }
}

func (s *Server) NumConnections() int { return s.conns.count() }

// NumLongPolls returns the number of connections that are waiting in a long poll.
func (s *Server) NumLongPolls() int { return s.conns.countWaiting() }

// EachClient calls f for each open connection, with the name that last authenticated on it and its remote address.
func (s *Server) EachClient(f func(name, address string)) {
	for _, c := range s.conns.list() {
		f(c.identity.Name(), c.RemoteAddr().String())
	}
}

// Shutdown stops accepting connections, waits until the requests in flight finish or ctx is done, and then calls Close.
func (s *Server) Shutdown(ctx context.Context) error {
	s.cfg.Drain()
	err := s.stopListening()
	late := s.conns.awaitClosed(ctx)
	if late != nil {
		late = fmt.Errorf("some requests took too long, and were cut off: %w", late)
	}
	return errors.Join(err, late, s.Close())
}

// stopListening returns when every accepted connection is in s.conns.
func (s *Server) stopListening() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener == nil {
		return nil
	}
	err := s.listener.Close()
	<-s.served
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Close cancels every request in flight, and returns when no handler is running.
func (s *Server) Close() error {
	s.cancel(errClosed)
	s.cfg.Drain()
	err := s.http.Close()
	return errors.Join(err, s.conns.awaitClosed(context.Background()))
}
