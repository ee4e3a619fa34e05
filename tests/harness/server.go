package harness

import (
	"net/http"
	"net/http/httptest"
)

// NewServer starts an HTTP server that is closed when the test ends. Unlike httptest.NewServer, it never reuses a port,
// so a watch or lock that outlives its test cannot reach another test's server.
func NewServer(t T, handler http.Handler) *httptest.Server {
	t.Helper()
	server := NewUnstartedServer(t, handler)
	server.Start()
	return server
}

// NewUnstartedServer is NewServer for a caller that configures the server, and then calls Start or StartTLS.
func NewUnstartedServer(t T, handler http.Handler) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Listener: Listen(t), Config: &http.Server{Handler: handler}}
	t.Cleanup(server.Close)
	return server
}
