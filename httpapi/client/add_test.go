package client_test

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"pipelinedht/httpapi/client"
)

// A truncated sum would parse as a different number.
func TestCounterUpdateHasUnknownOutcomeWhenResponseIsTruncated(t *testing.T) {
	c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "4")
		io.WriteString(w, "12")
	})
	sum, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
	if !errors.Is(err, client.ErrUnknown) {
		t.Errorf("got %d, %v, want ErrUnknown", sum, err)
	}
}
