package client_test

import (
	"io"
	"net/http"
	"testing"
)

func TestCountHandlesTruncatedResponsesAndOlderNodes(t *testing.T) {
	for body, want := range map[string]int64{"12\n": 12, "   12\n": 12, "  1": -1, "  ": -1} {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
		if got, err := c.Count(t.Context(), "a"); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("%q: got %d, %v, want %d", body, got, err, want)
		}
	}
	earlier := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("count") {
			http.Error(w, `unknown parameter "count"`, http.StatusBadRequest)
			return
		}
		io.WriteString(w, `{"key":"a1"}`+"\n"+`{"key":"a2"}`+"\n")
	})
	if got, err := earlier.Count(t.Context(), "a"); err != nil || got != 2 {
		t.Errorf("at a node of an earlier release: got %d, %v, want 2", got, err)
	}
}
