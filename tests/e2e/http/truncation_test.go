//go:build e2e

package http_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"pipelinedht/tests/harness"
)

// TestTruncatedResponseOfKilledNodeIsDetectable kills a node in the middle of each kind of streamed response.
// HTTP/1.0 has no framing, so only a connection reset shows the client that the response is incomplete.
func TestTruncatedResponseOfKilledNodeIsDetectable(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "1")
	harness.LoadLongKeys(t, n, 2500)
	must(t, n.Put("value", strings.Repeat("v", 50_000)))
	bodies := make(map[string]io.Reader)
	for _, request := range [][3]string{
		{"GET", "/db"}, {"GET", "/db?prefix="}, {"GET", "/db?values"}, {"GET", "/db?partition=0&snapshot"}, {"GET", "/db?watch"},
		{"POST", "/db", strings.Repeat(`{"op":"get","key":"value"}`+"\n", 300)},
	} {
		lines := http.Header{"Content-Type": {"application/x-ndjson"}}
		resp, err := harness.SendHTTP10(t.Context(), n.Address(), request[0], request[1], lines, []byte(request[2]))
		must(t, err)
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK || resp.ContentLength >= 0 {
			t.Errorf("%s: got %s with a length of %d", request[1], resp.Status, resp.ContentLength)
		}
		bodies[request[0]+" "+request[1]] = resp.Body
	}
	n.Kill()
	for what, body := range bodies {
		if size, err := io.Copy(io.Discard, body); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %d bytes end with %v, as if that were all", what, size, err)
		}
	}
}
