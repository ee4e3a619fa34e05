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
	"strings"
	"sync"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"pipelinedht/partition"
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
	// Peer answers the requests to PeerPath and hijacks their connections. If it is nil, the route does not
	// exist.
	Peer http.Handler
	// BrowserHosts are names that browsers may use for this node, besides the names of peers.
	BrowserHosts []string
	// AllowOrigins are the origins whose pages may use keys. CheckOrigin must accept them.
	AllowOrigins []string
	Access       *Access // nil allows everything to all clients
	Limits       Limits
	// Registry gets the Server's metrics, and /metrics shows it. If it is nil, the Server makes its own.
	Registry *prometheus.Registry
	Logger   *slog.Logger // nil means slog.Default()
}

// Server answers the HTTP requests of one node.
type Server struct {
	name    string
	cluster Cluster
	hosts   []string // Config.BrowserHosts
	origins origins
	service *kv.Service

	http    *http.Server
	router  *mux.Router // every route but /db/{key}
	metrics *metrics
	clients *connections
	room    *capacity
	audit   *auditor

	// The handlers.
	keys    *keys
	lists   *lists
	feeds   *feeds
	batches *batches
	members *members

	base   context.Context         // of every request
	cancel context.CancelCauseFunc // ends base

	mu       sync.Mutex
	listener net.Listener  // nil before Serve
	served   chan struct{} // closed when Serve returns
}

// errClosed is the cause with which Close ends the requests under way.
var errClosed = errors.New("the node is stopping")

// New returns a Server that has not started yet. Tests may use its ServeHTTP without Serve.
func New(cfg Config) *Server {
	if cfg.Service == nil {
		cfg.Service = kv.New(kv.Config{Table: cfg.Table, Cluster: cfg.Cluster, Access: cfg.Access, Limits: cfg.Limits})
	}
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	s := &Server{
		name:    cfg.Name,
		cluster: cfg.Cluster,
		hosts:   cfg.BrowserHosts,
		origins: newOrigins(cfg.AllowOrigins),
		service: cfg.Service,
		clients: newConnections(cfg.Service.Limits().Connections),
		room:    newCapacity(cfg.Service),
		audit:   newAuditor(cfg.Service, cfg.Logger),
	}
	s.metrics = newMetrics(cfg.Registry, s.clients)
	s.base, s.cancel = context.WithCancelCause(context.Background())

	s.keys = &keys{cfg.Name, s.service, cfg.Cluster, s.room, s.clients}
	s.lists = &lists{s.service}
	s.feeds = &feeds{s.service, s.metrics.feeds}
	s.batches = &batches{s.service, s.keys}
	s.members = &members{cfg.Cluster, s.room}
	s.router = s.routes(cfg.Registry, cfg.Peer)
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.serveNetHTTP),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      answerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ConnState:         s.clients.changed,
		BaseContext:       func(net.Listener) context.Context { return s.base },
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, clientKey{}, c) },
		ErrorLog:          newErrorLog(cfg.Logger),
	}
	return s
}

// Headers that are the same in many answers, made once.
var (
	noStore = []string{"no-store"} // without it, caches keep answers for as long as they like, also errors
	// Caches may keep the answer, but must ask each time whether it is still the latest.
	noCache = []string{"no-cache"}
	noSniff = []string{"nosniff"} // browsers must not guess that an answer is a script or a page
	sandbox = []string{"sandbox"} // a value that is a page cannot use this node

	// If a page of another site links to this node, a browser sends the request, and adds a token that its
	// user has typed in before. That page must not show or run the answer, and must not have it in a frame.
	// Other programs get only the first of these headers, and only if there are tokens, because net/http
	// takes longer for a ninth header.
	sameOriginOnly  = []string{"same-origin"}
	unframed        = []string{"frame-ancestors 'self'"}
	unframedSandbox = []string{"sandbox; frame-ancestors 'self'"}

	octetStream = []string{"application/octet-stream"}
)

// handler answers a request. It returns an error instead of printing it; nil stands for status 200.
type handler func(w http.ResponseWriter, r *http.Request) error

// Routes that have no path of their own.
const (
	keyRoute   = keyPrefix + "{key}"
	otherRoute = "other" // a path that does not exist
)

// routes returns the router for all paths except those of keys. A new route also needs a row in the table
// needs, a row in both tables of docs/reference/http.md, and a cell in TestEveryRouteNeedsItsRight, which checks all
// three.
func (s *Server) routes(registry *prometheus.Registry, peer http.Handler) *mux.Router {
	const get, head, put, post = http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost
	router := mux.NewRouter().UseEncodedPath().SkipClean(true)
	route := func(path string, h handler, methods ...string) {
		router.Path(path).HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			prefix := "" // of a listing; a query with two prefixes is refused later
			if s.service.Authenticates() {
				prefix = r.URL.Query().Get("prefix")
			}
			s.answer(w, r, path, prefix, onlyFor(methods, h))
		})
	}
	route("/", s.home, get, head, http.MethodOptions) // HAProxy checks with OPTIONS whether a node is up
	route("/help", page("text/plain; charset=utf-8", helpPage), get, head)
	route("/openapi.json", page("application/json", openAPI), get, head)
	route("/ui", s.showConsole, get, head)
	route(fileRoute, sendClientFile, get, head)
	route("/db", s.serveTable, get, head, post)
	route("/dht/peers", s.members.listPeers, get, head)
	route("/dht/ring", s.members.showRing, get, head)
	route("/dht/raft", s.members.showRaft, get, head)
	route("/dht/status", s.showStatus, get, head)
	route("/dht/join", withoutQuery(s.members.join), post, put)
	route("/dht/leave", s.members.leave, get, post, http.MethodDelete)
	route("/dht/config", s.members.config, get, head, post)
	route("/dht/forget", s.members.forget, post)
	route("/dht/recover", s.members.recover, get, head, post)
	route("/healthz", func(http.ResponseWriter, *http.Request) error { return nil }, get, head)
	route("/readyz", func(w http.ResponseWriter, r *http.Request) error {
		tellCluster(w, s.cluster.Ring())
		return s.health(s.cluster.Ready)(w, r)
	}, get, head)
	page := promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	route("/metrics", func(w http.ResponseWriter, r *http.Request) error {
		return s.room.writeWhole(w, r, func() ([]byte, error) {
			held := heldAnswer{ResponseWriter: w}
			page.ServeHTTP(&held, r)
			return held.body.Bytes(), nil
		})
	}, get, head)
	if peer != nil {
		router.Path(PeerPath).HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if fromBrowser(r.Header) {
				s.answer(w, r, PeerPath, "", notForBrowsers)
				return
			}
			peer.ServeHTTP(peerWriter{w}, r)
		})
	}
	router.NotFoundHandler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.answer(w, r, otherRoute, "", notFound)
	})
	return router
}

// serveTable answers the requests for many keys.
func (s *Server) serveTable(w http.ResponseWriter, r *http.Request) error {
	r, err := expectCluster(w, r, s.service)
	if err != nil {
		return err
	}
	if r.Method == http.MethodPost {
		return s.batches.serve(w, r)
	}
	q, err := parseListQuery(r.URL.RawQuery, s.cluster.Ring())
	switch {
	case err != nil:
		return err
	case q.watch:
		return s.feeds.serve(w, r, &q)
	}
	return s.lists.serve(w, r, &q)
}

// onlyFor returns a handler that refuses all methods but these with 405.
func onlyFor(methods []string, h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		for _, method := range methods {
			if r.Method == method {
				return h(w, r)
			}
		}
		return wrongMethod(w, r, strings.Join(methods, ", "))
	}
}

// withoutQuery returns a handler that refuses all parameters. Requests that only show the state of the node
// or its cluster pass over them, because monitoring adds some of its own.
func withoutQuery(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if _, err := parametersOf(r); err != nil {
			return err
		}
		return h(w, r)
	}
}

func wrongMethod(w http.ResponseWriter, r *http.Request, allowed string) error {
	w.Header().Set("Allow", allowed)
	return faultf(http.StatusMethodNotAllowed, "%s is not allowed here: use %s", shorten(r.Method), allowed)
}

func notFound(w http.ResponseWriter, r *http.Request) error {
	if r.URL.EscapedPath() == "/ui/" { // the console's relative URLs work only without the slash
		w.Header().Set("Location", "../ui")
		return errSeeConsole
	}
	return faultf(http.StatusNotFound, "there is no %s here: values are at /db/{key}, and /help names the other paths", shorten(r.URL.EscapedPath()))
}

// serveNetHTTP is ServeHTTP for requests that net/http has read. It corrects two things.
//
// If no handler has read the rest of a body, net/http reads it, so that the connection can be used again. The
// connection is busy meanwhile. So the client has to send the rest soon. Otherwise a few thousand clients
// that send a byte a minute would lock out all others, without a token.
//
// If a deadline for reading has passed during a request, net/http takes the client for gone, for as long as
// the connection lasts. But the client may only have read the answer late, or this process may have stood
// still. A client that sends another request is not gone. It should connect again after that request.
func (s *Server) serveNetHTTP(w http.ResponseWriter, r *http.Request) {
	client := r.Context().Value(clientKey{}).(*clientConn)
	if r.Context().Err() != nil && client.connected.Err() == nil {
		r = r.WithContext(context.WithValue(client.connected, clientKey{}, client))
		w.Header().Set("Connection", "close")
	}
	if r.ContentLength != 0 {
		last := time.Now().Add(requestTimeout)
		defer func() {
			until := time.Now().Add(restTimeout)
			if until.After(last) {
				until = last
			}
			_ = http.NewResponseController(w).SetReadDeadline(until)
		}()
	}
	if r.ProtoMinor == 0 {
		answer := beginEnding(w, client)
		s.ServeHTTP(answer, r)
		answer.end() // not after a panic
		return
	}
	s.ServeHTTP(w, r)
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.Count(r.URL.RawQuery, "&") > maxParameters {
		s.answer(w, r, otherRoute, "", func(http.ResponseWriter, *http.Request) error {
			return faultf(http.StatusBadRequest, "the query has more than %d parameters", maxParameters)
		})
		return
	}
	// The router's pattern for "/db/{key}" would take 6 us, and a whole GET takes 42 us.
	key, ok := keyIn(r.URL)
	if !ok {
		if isListingAtRoot(r) { // before the router, so that the permissions and browser checks of /db apply
			r = r.Clone(r.Context())
			r.URL.Path = "/db"
		}
		s.router.ServeHTTP(w, r)
		return
	}
	s.answer(w, r, keyRoute, key, func(w http.ResponseWriter, r *http.Request) error { return s.keys.serve(w, r, key) })
}

// answer checks the client's rights and calls h for the answer. It writes the error that h returns, and
// counts the request under its route. about is the key or prefix that the request is about.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, route, about string, h handler) {
	begun := time.Now()
	status := http.StatusInternalServerError // this is counted if h panics
	refused := false
	defer func() {
		s.metrics.count(route, r, countedStatus(r, status), time.Since(begun))
		if refused {
			s.dropBody(w, r)
		}
	}()
	w.Header()["Cache-Control"] = noStore
	w.Header()["X-Content-Type-Options"] = noSniff
	if s.service.Draining().Err() != nil || endsUnclearly(r) {
		w.Header().Set("Connection", "close")
	}
	need := neededFor(route, r.Method)
	var err error
	if need == kv.Membership {
		body := &start{ReadCloser: r.Body}
		r = r.WithContext(partition.ForClient(r.Context(), s.audit.clientOf(r)))
		r.Body = body
		defer func() { s.audit.note(r, string(body.text), err) }()
	}
	isBrowser := fromBrowser(r.Header)
	if isBrowser || s.service.Authenticates() {
		w.Header()["Cross-Origin-Resource-Policy"] = sameOriginOnly
	}
	isAllowed := s.origins != nil && s.origins.allow(w, r, route)
	if isAllowed && isPreflight(r) {
		answerPreflight(w)
		status = http.StatusNoContent
		return
	}
	if isBrowser {
		w.Header()[securityPolicy] = unframed
		err = s.checkBrowser(r, isAllowed)
	}
	if err == nil && route != keyRoute { // for a key, this is the first step of keys.serve
		err = s.authorize(r, need, about)
	}
	if err == nil {
		err = h(w, r)
	}
	if err != nil {
		status = fail(w, r, err)
		refused = status != http.StatusRequestTimeout // a client that is too slow is not waited for again
		return
	}
	status = http.StatusOK
}

// endsUnclearly reports whether a proxy may see the end of a request at another place than net/http does. The
// rest of one client's request would then become the start of the next request, which may come from another
// client and have its token. net/http accepts chunks also together with a Content-Length, and ignores chunks
// in HTTP/1.0.
func endsUnclearly(r *http.Request) bool { return r.TransferEncoding != nil || r.ProtoMinor == 0 }

// Serve answers requests from ln until Shutdown or Close, and then returns nil. It closes ln. Call it at most
// once.
func (s *Server) Serve(ln net.Listener) error {
	s.mu.Lock()
	s.listener, s.served = ln, make(chan struct{})
	s.mu.Unlock()
	defer close(s.served)
	if err := s.http.Serve(clientListener{ln, s}); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// Drain makes every answer from now on end its connection, ends all feeds, and answers all requests that wait
// for a key. Clients then connect to other nodes before Shutdown.
func (s *Server) Drain() { s.service.Drain() }

// Shutdown accepts no more connections and waits until the requests under way are answered. When ctx ends, it
// cuts off the remaining ones. It returns when no handler runs any more. Connections that Config.Peer has
// hijacked stay open.
func (s *Server) Shutdown(ctx context.Context) error {
	s.Drain()
	err := s.stopListening()
	late := s.clients.end(ctx)
	if late != nil {
		late = fmt.Errorf("some requests took too long, and were cut off: %w", late)
	}
	return errors.Join(err, late, s.Close())
}

// stopListening returns when every accepted connection is in s.clients.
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

// Close cuts off every request under way and returns when no handler runs any more.
func (s *Server) Close() error {
	s.cancel(errClosed)
	s.Drain()
	err := s.http.Close()
	return errors.Join(err, s.clients.end(context.Background()))
}
