package httpapi

import (
	"net/http"
	"strings"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// health returns a handler that responds 200 without a body if check returns nil, and otherwise 503. Every client
// gets the status. The reason names other nodes, so only clients with a token get it.
func (s *Server) health(check func() error) handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		err := check()
		switch {
		case err == nil:
			return nil
		case s.authorize(r, kv.AnyToken, "") != nil:
			return httpErrorf(http.StatusServiceUnavailable, "not ready: send a token to learn why")
		case fromBrowser(r.Header) && !s.isOwnName(hostOf(r.Host)):
			return httpErrorf(http.StatusServiceUnavailable, "not ready: use the address of the node itself to learn why")
		}

		reason := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": ")
		code := errcode.Unavailable
		p := problemOf(err)
		if p.Status == http.StatusServiceUnavailable {
			code = p.Code
		}
		return codedErrorf(http.StatusServiceUnavailable, code, "not ready: %s", reason)
	}
}

// setSickHeader tells clients that the cluster bypasses this node, so that they can prefer another.
func (s *Server) setSickHeader(w http.ResponseWriter) {
	if s.sickness == nil {
		return
	}
	if cause := s.sickness(); cause != "" {
		setHeader(w, "DHT-Sick", cause)
	}
}
