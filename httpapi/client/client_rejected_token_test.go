package client_test

import (
	"io"
	"net/http"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestBatchWithWrongTokenStopsTakingOperations(t *testing.T) {
	useTokenFile(t)
	c, _ := tokenClient(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		rejectOldToken(w, r)
	})

	taken := 0
	jobs := func(yield func(client.Op) bool) {
		for taken < 50_000 {
			if taken++; !yield(client.OpPut("k", nil, client.PutOptions{})) {
				return
			}
		}
	}
	for _, err := range c.Batch(t.Context(), jobs) {
		expectKind(t, "batch", err, client.ErrNotDone)
	}

	if taken > 10_000 {
		t.Errorf("the batch took %d operations, want at most the 10,000 of one request", taken)
	}
}

// The first attempt may still take effect under the old token's name. With the new token, its hedge would add again.
func TestWriteKeepsItsTokenWhileEarlierAttemptIsInFlight(t *testing.T) {
	write := useTokenFile(t)
	simulated(t, func(t *testing.T) {
		tokens := make(chan string, 100)
		c := fakeRingClient(t, 14, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/db/k" {
				return
			}
			tokens <- tokenOf(r)
			if len(tokens) == 1 {
				write("new")
				time.Sleep(10 * time.Second)
			} else if rejectOldToken(w, r); tokenOf(r) == "old" {
				return
			}
			serveKeys(w, r)
		})
		c.Token = "old" // as New has set it

		_ = callAdd(t.Context(), c)
		if len(tokens) < 2 {
			t.Errorf("got %d attempts, want a hedge", len(tokens))
		}
		for len(tokens) > 0 {
			if token := <-tokens; token != "old" {
				t.Errorf("an attempt had the token %q, want the token of the first attempt", token)
			}
		}
	})
}
