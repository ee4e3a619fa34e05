package httpapi

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

// Header values that many responses share, allocated once.
var (
	noStore = []string{"no-store"} // without it, caches keep responses, even errors, for as long as they like
	// Caches may keep the response, but must revalidate it each time.
	noCache = []string{"no-cache"}
	noSniff = []string{"nosniff"} // browsers must not guess that a response is a script or a page
	sandbox = []string{"sandbox"} // a value that is HTML cannot use this node

	// If a page of another origin links to this node, the browser sends the request with a token that its user once
	// typed. That page must not show, run or frame the response. Clients other than browsers get only the first of
	// these headers, and only if there are tokens, because net/http is slower from the ninth header on.
	sameOriginOnly  = []string{"same-origin"}
	unframed        = []string{"frame-ancestors 'self'"}
	unframedSandbox = []string{"sandbox; frame-ancestors 'self'"}

	octetStream = []string{"application/octet-stream"}
)

// serveNetHTTP is ServeHTTP for requests that net/http has read. It works around two behaviours of net/http.
//
// If the handler has not read the whole body, net/http reads the rest so that the connection can be reused, and the
// connection counts as busy meanwhile. So the client has to send the rest soon. Otherwise a few thousand anonymous
// clients that send a byte a minute would lock out all others.
//
// Once a read deadline has passed during a request, net/http cancels the context of every later request on that
// connection. But the client may only have read the response late, or this process may have been paused. So the
// next request gets a fresh context, and the client is told to reconnect after it.
func (s *Server) serveNetHTTP(w http.ResponseWriter, r *http.Request) {
	client := r.Context().Value(connKey{}).(*clientConn)
	if !client.beginRequest(r) {
		panic(http.ErrAbortHandler) // the dismissal is its response
	}

	client.bodyLeft = r.ContentLength
	if r.Context().Err() != nil && client.connected.Err() == nil {
		fresh := s.connContext(client.connected, client)
		r = r.WithContext(txn.WithArrival(fresh, txn.ArrivalOf(r.Context()))) // the connection is as old as before
		w.Header().Set("Connection", "close")
	}

	if r.ContentLength != 0 {
		last := time.Now().Add(requestTimeout)
		defer func() {
			client.handlerReturned()
			until := time.Now().Add(unreadBodyTimeout)
			if until.After(last) {
				until = last
			}
			_ = http.NewResponseController(w).SetReadDeadline(until)
		}()
	}

	if r.ProtoMinor == 0 {
		guard := guardTruncation(w, client)
		s.ServeHTTP(guard, r)
		guard.finish() // not after a panic
		return
	}
	s.ServeHTTP(w, r)
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.Count(r.URL.RawQuery, "&") > maxParameters {
		s.dispatch(w, r, otherRoute, "", func(http.ResponseWriter, *http.Request) error {
			return httpErrorf(http.StatusBadRequest, "the query has more than %d parameters", maxParameters)
		})
		return
	}

	// Keys bypass the router: its pattern for "/db/{key}" would take 6 us, and a whole GET takes 42 us.
	key, ok := parseKey(r.URL)
	if !ok {
		if isListingAtRoot(r) { // before the router, so that the permissions and browser checks of /db apply
			r = r.Clone(r.Context())
			r.URL.Path = "/db"
		}
		s.router.ServeHTTP(w, r)
		return
	}

	s.dispatch(w, r, keyRoute, key, func(w http.ResponseWriter, r *http.Request) error { return s.keys.serve(w, r, key) })
}

// dispatch is the middleware of every route. It checks the origin and the permission, calls h, writes the error
// that h returns, and records metrics under route. key is the key or prefix that the request is about.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request, route, key string, h handler) {
	start := time.Now()
	status := http.StatusInternalServerError // this is recorded if h panics
	refused := false
	observed := s.observe(r, route, key)
	if observed != nil {
		r = observed.request
	}

	var err error
	defer func() {
		if err == errDeclined {
			return
		}

		took := time.Since(start)
		status = metricStatus(r, status)
		s.metrics.record(route, r, status, took)
		if observed != nil {
			observed.finish(w.Header(), status, took)
		}
		if refused {
			s.discardBody(w, r)
		}
	}()

	w.Header()["Cache-Control"] = noStore
	w.Header()["X-Content-Type-Options"] = noSniff
	s.setSickHeader(w)
	announceMerging(w, r)
	sendsClientsAway := s.conns.isShedding.Load() || s.service.Draining().Err() != nil || s.service.Retired() != nil
	if sendsClientsAway || hasAmbiguousFraming(r) || predatesPause(r.Context()) {
		w.Header().Set("Connection", "close")
	}

	need := permissionFor(route, r.Method)
	if need == kv.Membership {
		body := &bodyPrefix{ReadCloser: r.Body}
		r = r.WithContext(partition.ForClient(r.Context(), s.audit.describeClient(r)))
		r.Body = body
		defer func() { s.audit.record(r, string(body.text), err) }()
	}

	isBrowser := fromBrowser(r.Header)
	if isBrowser || s.service.Authenticates() {
		w.Header()["Cross-Origin-Resource-Policy"] = sameOriginOnly
	}
	corsAllowed := s.origins != nil && s.origins.allow(w, r, route)
	if corsAllowed && isPreflight(r) {
		respondPreflight(w)
		status = http.StatusNoContent
		return
	}

	// The handler runs only if every check passes.
	if isBrowser {
		w.Header()[securityPolicy] = unframed
		err = s.checkBrowser(r, corsAllowed)
	}
	if err == nil {
		err = s.checkLabel(r)
	}
	if err == nil && route != keyRoute { // for a key, this is the first step of keyHandler.serve
		err = s.authorize(r, need, key)
	}
	if err == nil {
		err = h(w, r)
	}

	if errors.Is(err, txn.ErrStale) || errors.Is(err, admin.ErrRetired) {
		w.Header().Set("Connection", "close") // a retry on this connection would be refused again
	}
	if err != nil {
		status = writeError(w, r, err)
		refused = status != http.StatusRequestTimeout // a client that is too slow is not waited for again
		return
	}
	status = http.StatusOK
}

// hasAmbiguousFraming reports whether a proxy may see the end of a request at another place than net/http does
// (request smuggling). The rest of one client's request would then become the start of the next, which may come
// from another client and have its token. net/http accepts chunked encoding together with a Content-Length, and
// ignores it in HTTP/1.0.
func hasAmbiguousFraming(r *http.Request) bool { return r.TransferEncoding != nil || r.ProtoMinor == 0 }
