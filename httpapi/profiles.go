package httpapi

import (
	"context"
	"net/http"

	"pipelinedht/httpapi/errcode"
)

const (
	profileIndexRoute = "/debug/pprof/"
	profileRoute      = profileIndexRoute + "{profile}"
)

func (s *Server) serveProfile(w http.ResponseWriter, r *http.Request) error {
	if s.profiles == nil {
		return codedErrorf(http.StatusNotFound, errcode.NoRoute, "this node serves no profiles: start it with --pprof")
	}

	// A profile runs for as long as its client asks, and must not hold up a shutdown.
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stop := context.AfterFunc(s.service.Draining(), cancel)
	defer stop()

	s.profiles.ServeHTTP(w, r.WithContext(ctx))
	return nil
}
