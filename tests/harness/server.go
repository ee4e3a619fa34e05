package harness

import (
	"net/http"
	"net/http/httptest"
)

// NewServer starts an HTTP server that closes with the test. Unlike with httptest.NewServer, no later server gets its
// port. So a client that outlives the test, as a watch or a lock may, cannot reach the server of another.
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
