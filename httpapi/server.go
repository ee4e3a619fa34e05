// Package httpapi is a node's HTTP server. It parses requests, calls the service layer (partition/kv) or the
// Cluster, and formats their results. docs/reference/http.md describes what clients see.
//
// Permissions, admission control and the limits on keys and values are not here, but in the service layer. The
// package does not know replicas, Raft or the connections between nodes. Its only state is its connections and
// metrics. net/http runs one goroutine for each connection. All exported methods are safe for concurrent use.
package httpapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"

	"pipelinedht/partition/kv"
)

// PeerPath is where nodes connect to each other, by an HTTP/1.1 Upgrade.
const PeerPath = "/dht/peer"

// Config of a Server.
type Config struct {
	Name    string // of this node
	Cluster Cluster
	// Service executes the requests for keys. If it is nil, the Server makes its own from Table, Access and Limits,
	// which are otherwise ignored. Drain, Shutdown and Close drain it.
	Service *kv.Service
	Table   Table
	// Peer handles the requests to PeerPath and hijacks their connections. If it is nil, the route does not exist.
	Peer http.Handler
	// Profiles handles the requests below /debug/pprof/. If it is nil, they get 404.
	Profiles http.Handler
	// BrowserHosts are host names that browsers may use for this node, besides the names of peers.
	BrowserHosts []string
	// AllowOrigins are the origins whose pages may use keys (CORS). CheckOrigin must accept them.
	AllowOrigins []string
	Access       *Access // nil allows everything to all clients
	Limits       Limits
	Pauses       Pauses // nil: the node is never paused
	// Sickness returns why the cluster bypasses this node, in one word such as "disk", or "" if it does not. Responses
	// carry the word in the header DHT-Sick. It is called for every request, so it must be cheap. It may be nil.
	Sickness func() string
	// ClusterLabel names the deployment. A request that names another one gets 421.
	ClusterLabel string
	// Registry gets the Server's metrics, and /metrics shows it. If it is nil, the Server makes its own.
	Registry *prometheus.Registry
	Logger   *slog.Logger // nil means slog.Default()
}

// Server is the HTTP server of one node.
type Server struct {
	name         string
	cluster      Cluster
	browserHosts []string
	origins      origins
	service      *kv.Service
	pauses       Pauses
	label        string
	sickness     func() string

	http    *http.Server
	router  *mux.Router // every route but /db/{key}
	metrics *metrics
	conns   *connections
	workers *workerPool
	limiter *limiter
	audit   *auditor

	// The handlers.
	keys    *keyHandler
	lists   *listHandler
	watches *watchHandler
	batches *batchHandler
	admin   *adminHandler

	profiles http.Handler // may be nil

	base   context.Context         // of every request
	cancel context.CancelCauseFunc // cancels base

	mu       sync.Mutex
	listener net.Listener  // nil before Serve
	served   chan struct{} // closed when Serve returns
}

// errClosed is the cause with which Close cancels the requests in flight.
var errClosed = errors.New("the node is stopping")

// New returns a Server that has not started yet. Tests may use its ServeHTTP without Serve.
func New(cfg Config) *Server {
	if cfg.Service == nil {
		cfg.Service = kv.New(kv.Config{Table: cfg.Table, Cluster: cfg.Cluster, Access: cfg.Access, Limits: cfg.Limits, Logger: cfg.Logger})
	}
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}

	s := &Server{
		name:         cfg.Name,
		cluster:      cfg.Cluster,
		browserHosts: cfg.BrowserHosts,
		origins:      newOrigins(cfg.AllowOrigins),
		service:      cfg.Service,
		pauses:       cfg.Pauses,
		profiles:     cfg.Profiles,
		label:        cfg.ClusterLabel,
		sickness:     cfg.Sickness,
		conns:        newConnections(cfg.Service.Limits().Connections),
		workers:      &workerPool{places: cfg.Service.Limits().Connections / 2},
		limiter:      newLimiter(cfg.Service),
		audit:        newAuditor(cfg.Service, cfg.Logger),
	}
	s.metrics = newMetrics(cfg.Registry, s.conns)
	s.base, s.cancel = context.WithCancelCause(context.Background())

	s.keys = &keyHandler{cfg.Name, s.service, cfg.Cluster, s.limiter, s.conns, s.metrics}
	s.lists = &listHandler{s.service}
	s.watches = &watchHandler{s.service, s.metrics.watches}
	s.batches = &batchHandler{service: s.service, keys: s.keys, largeGroups: newLargeGroups(s.service.Limits())}
	s.admin = &adminHandler{cfg.Cluster, s.limiter}

	s.router = s.routes(cfg.Registry, cfg.Peer)
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveNetHTTP),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      responseTimeout,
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
	return context.WithValue(s.withArrival(ctx), connKey{}, c)
}

// Serve serves requests from ln until Shutdown or Close, and then returns nil. It closes ln. Call it at most once.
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

// Drain ends all watches and long polls, and closes each connection after its next response. Clients then move to
// other nodes before Shutdown.
func (s *Server) Drain() { s.service.Drain() }

// Shed makes clients reconnect, so that a load balancer can send them elsewhere. Each response closes its connection
// until finish is called, which closes the connections that have stayed idle. Unlike Drain, it ends no request, and the
// Server works as before afterwards. Calls must not overlap.
func (s *Server) Shed() (finish func()) {
	s.conns.isShedding.Store(true)
	return func() {
		s.conns.closeIdle(false)
		s.conns.isShedding.Store(false)
	}
}

// Shutdown stops accepting connections and waits for the requests in flight. When ctx is done, it cancels the
// remaining ones. It returns when no handler is running. Connections that Config.Peer has hijacked stay open.
func (s *Server) Shutdown(ctx context.Context) error {
	s.Drain()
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
	s.Drain()
	err := s.http.Close()
	return errors.Join(err, s.conns.awaitClosed(context.Background()))
}
