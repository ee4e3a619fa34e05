package harness

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/partition/lincheck"
)

// A caller of Send cannot know whether its request goes alone or in a batch, so both must fail alike.
func TestSendReportsSameFailureAloneAndInBatch(t *testing.T) {
	const reason = "nodes are missing"
	for status, want := range map[int]Outcome{http.StatusServiceUnavailable: Failed, http.StatusGatewayTimeout: Unknown} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/db" {
				fmt.Fprintf(w, `{"status":%d,"detail":%q,"outcome":"unknown"}`, status, reason)
				return
			}
			http.Error(w, reason, status)
		}))
		defer node.Close()
		to := NewClient(node.Listener.Addr().String())
		defer to.Close()
		for client := range 3 {
			_, got, err := Send(lincheck.NewHistory(), client, to, lincheck.Input{Kind: lincheck.Write, Key: "k"})
			if got != want || err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("%d for client %d: got %v, %v; want %v, and the reason", status, client, got, err, want)
			}
		}
	}
}
