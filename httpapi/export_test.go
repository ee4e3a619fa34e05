package httpapi

import (
	"net"

	"github.com/gorilla/mux"
)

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

// FastPath serves nc on the fast path alone; see httpconn.Server.FastPath.
func (s *Server) FastPath(nc net.Conn) (rest []byte, inFlight bool) { return s.conns.FastPath(nc) }
