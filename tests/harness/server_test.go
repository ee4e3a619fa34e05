package harness

import (
	"net/http"
	"testing"
)

func TestPortOfClosedServerIsNotReused(t *testing.T) {
	const servers = 500 // enough that kernel-assigned ports would repeat
	seen := make(map[string]bool)
	for range servers {
		server := NewServer(t, http.NotFoundHandler())
		server.Close()

		if seen[server.URL] {
			t.Fatalf("two servers have got %s", server.URL)
		}
		seen[server.URL] = true
	}
}
