package httpapi

import (
	"crypto/tls"
	"net"
	"net/http"

	"github.com/gorilla/mux"
)

// BadEscape is the answer of a fast path to a '%' that stands for no byte.
const BadEscape = badEscape

// Routes returns all paths that the server answers.
func (s *Server) Routes() []string {
	all := []string{keyRoute}
	_ = s.router.Walk(func(route *mux.Route, _ *mux.Router, _ []*mux.Route) error {
		path, err := route.GetPathTemplate()
		all = append(all, path)
		return err
	})
	return all
}

// FastPath answers the requests on a connection by a fast path. It returns the rest for net/http, and whether
// the server counts this rest as a request under way.
func (s *Server) FastPath(nc net.Conn) (rest []byte, underWay bool) {
	c := &clientConn{Conn: nc, server: s, tlsState: new(tls.ConnectionState)}
	rest, _ = serveFast(c)
	return rest, c.inState(http.StateActive)
}
