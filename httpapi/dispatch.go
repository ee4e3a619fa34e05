package httpapi

import (
	"context"
	"net/http"
	"strings"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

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
	client := r.Context().Value(connKey{}).(*clientConn)
	if r.Context().Err() != nil && client.connected.Err() == nil {
		r = r.WithContext(context.WithValue(client.connected, connKey{}, client))
		w.Header().Set("Connection", "close")
	}
	if r.ContentLength != 0 {
		last := time.Now().Add(requestTimeout)
		defer func() {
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
	// The router's pattern for "/db/{key}" would take 6 us, and a whole GET takes 42 us.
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

// dispatch checks the client's rights and calls h for the answer. It writes the error that h returns, and
// counts the request under its route. about is the key or prefix that the request is about.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request, route, key string, h handler) {
	start := time.Now()
	status := http.StatusInternalServerError // this is counted if h panics
	refused := false
	defer func() {
		s.metrics.record(route, r, metricStatus(r, status), time.Since(start))
		if refused {
			s.discardBody(w, r)
		}
	}()
	w.Header()["Cache-Control"] = noStore
	w.Header()["X-Content-Type-Options"] = noSniff
	if s.service.Draining().Err() != nil || hasAmbiguousFraming(r) {
		w.Header().Set("Connection", "close")
	}
	need := permissionFor(route, r.Method)
	var err error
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
	if isBrowser {
		w.Header()[securityPolicy] = unframed
		err = s.checkBrowser(r, corsAllowed)
	}
	if err == nil && route != keyRoute { // for a key, this is the first step of keys.serve
		err = s.authorize(r, need, key)
	}
	if err == nil {
		err = h(w, r)
	}
	if err != nil {
		status = writeError(w, r, err)
		refused = status != http.StatusRequestTimeout // a client that is too slow is not waited for again
		return
	}
	status = http.StatusOK
}

// hasAmbiguousFraming reports whether a proxy may see the end of a request at another place than net/http does. The
// rest of one client's request would then become the start of the next request, which may come from another
// client and have its token. net/http accepts chunks also together with a Content-Length, and ignores chunks
// in HTTP/1.0.
func hasAmbiguousFraming(r *http.Request) bool { return r.TransferEncoding != nil || r.ProtoMinor == 0 }
