package httpapi

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/gorilla/mux"
)

// BadEscape is the fast path's response to an invalid percent-escape.
const BadEscape = badEscape

// Routes returns all paths that the server handles.
func (s *Server) Routes() []string {
	all := []string{keyRoute}
	_ = s.router.Walk(func(route *mux.Route, _ *mux.Router, _ []*mux.Route) error {
		path, err := route.GetPathTemplate()
		all = append(all, path)
		return err
	})
	return all
}

// ParseFast calls visit for each of the plain requests at the start of text, with its bytes.
func ParseFast(text []byte, visit func(r *http.Request, raw []byte)) {
	f := &fastPath{in: text}
	f.request = &http.Request{ProtoMajor: 1, URL: &f.url}
	for size, form := f.parse(); form == plain; size, form = f.parse() {
		visit(f.request, f.in[:size])
		f.in = f.in[size:]
	}
}

// FastPath serves a connection by the fast path. It returns the rest for net/http, and whether the server counts
// that rest as a request in flight.
func (s *Server) FastPath(nc net.Conn) (rest []byte, inFlight bool) {
	c := &clientConn{Conn: nc, server: s, tlsState: new(tls.ConnectionState)}
	c.connected, c.markDisconnected = context.WithCancel(s.base)
	defer c.markDisconnected()
	rest, _ = newFastPath(c).run(nil, headerTimeout)
	return rest, c.inState(http.StateActive)
}
