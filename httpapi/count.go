package httpapi

import (
	"fmt"
	"net/http"
	"time"

	"pipelinedht/partition"
)

// countHeartbeat is how often a running count sends a space character, so that clients and proxies do not time out.
// Number and JSON parsers skip leading spaces.
const countHeartbeat = 5 * time.Second

// serveCount handles GET /db?count. It responds with the number of keys and a newline, which is valid as text, JSON and
// NDJSON alike.
func (s *listHandler) serveCount(w http.ResponseWriter, r *http.Request, l partition.Listing, out *listingWriter) error {
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}

	out.client.holdBytes = listingBuffer // so that the number gets a Content-Length
	total := 0
	lastSent := time.Now()
	add := func(keys int) error {
		total += keys
		if time.Since(lastSent) < countHeartbeat {
			return nil
		}

		lastSent = time.Now()
		return out.client.sendProgress([]byte{' '})
	}

	err := s.service.Count(r.Context(), callerOf(s.service, r), l, add)
	fmt.Fprintln(out.buf, total)
	return out.finish(err)
}
