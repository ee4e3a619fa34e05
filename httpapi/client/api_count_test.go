package client_test

import (
	"io"
	"net/http"
	"testing"
)

func TestCountHandlesTruncatedResponses(t *testing.T) {
	for body, want := range map[string]int64{"12\n": 12, "   12\n": 12, "  1": -1, "  ": -1} {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
		if got, err := c.Count(t.Context(), "a"); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("%q: got %d, %v, want %d", body, got, err, want)
		}
	}
}
