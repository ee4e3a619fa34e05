package httpapi

import (
	"fmt"
	"net/http"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// health returns a handler that responds with an empty 200 if check returns nil, and with 503 otherwise. The reason for
// a 503 can name other nodes, so only authenticated clients receive it.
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

		notReady := &httpError{status: http.StatusServiceUnavailable, err: fmt.Errorf("not ready: %s", partition.Reason(err))}
		if p := problemOf(err); p.Status == http.StatusServiceUnavailable {
			notReady.code = p.Code
			notReady.subcode = p.Subcode
		}
		return notReady
	}
}

// setSlowNodeHeader sets DHT-Sick while this node is bypassed (dropped from in-sync sets for being slow), so that
// clients can prefer other nodes.
func (s *Server) setSlowNodeHeader(w http.ResponseWriter) {
	if s.slowCause == nil {
		return
	}
	if cause := s.slowCause(); cause != "" {
		setHeader(w, "DHT-Sick", cause)
	}
}
