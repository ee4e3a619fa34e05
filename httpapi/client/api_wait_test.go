package client_test

import (
	"io"
	"net/http"
	"testing"
)

func TestWaitPollsUntilVersionChanges(t *testing.T) {
	simulated(t, func(t *testing.T) {
		requests := 0
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			requests++
			if r.Header.Get("Prefer") != "wait=50, handling=lenient" || r.Header.Get("If-None-Match") != `"7"` {
				t.Errorf("unexpected header %v", r.Header)
			}
			if requests == 1 {
				w.WriteHeader(304)
				return
			}
			w.Header().Set("ETag", `"8"`)
			io.WriteString(w, "new")
		})
		value, err := c.Wait(t.Context(), "k", 7)
		if err != nil || string(value.Bytes) != "new" || value.Version != 8 || requests != 2 {
			t.Errorf("got %+v, %v after %d requests", value, err, requests)
		}
	})
}
