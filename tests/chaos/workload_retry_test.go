package chaos

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// TestProxyRetryRecordsEveryAttempt uses a node that executes two attempts, but responds only to the second. Another
// client writes in between, so the history is linearizable only if it has both attempts.
func TestProxyRetryRecordsEveryAttempt(t *testing.T) {
	t.Parallel()
	var got []string
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got = append(got, string(body))
		if len(got) == 1 {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("ETag", `"3"`)
		w.Header().Set("DHT-Served-By", "a; partition=0; ring=1")
	}))
	defer node.Close()

	proxy := harness.NewProxy(node.Listener.Addr().String)
	defer proxy.Close()
	h := lincheck.NewHistory()
	c := &retryClient{history: h, rng: rand.New(rand.NewPCG(1, 1)), client: harness.NewClient(proxy.Address())}
	proxy.MaxAttempts = maxAttempts
	proxy.BeforeAttempt = c.beforeAttempt

	in := lincheck.Input{Kind: lincheck.Write, Key: "k", Value: "mine, " + firstAttemptTag}
	called := h.Now()
	if _, outcome, err := c.send(in); outcome != harness.Done {
		t.Fatal(outcome, err)
	}
	if want := []string{"mine, try 1", "mine, try 2"}; !slices.Equal(got, want) {
		t.Errorf("the node got %q, want %q", got, want)
	}

	for i, value := range []string{"mine, try 1", "other", "mine, try 2"} {
		tag := fmt.Sprintf("%q", fmt.Sprint(i+1))
		if value == "other" {
			h.Record(1, lincheck.Input{Kind: lincheck.Write, Key: "k", Value: value}, lincheck.Output{Tag: tag}, called)
		}
		h.Record(1, lincheck.Input{Kind: lincheck.Read, Key: "k"}, lincheck.Output{Found: true, Value: value, Tag: tag}, called)
	}
	if violations, err := h.Check(); err != nil || len(violations) > 0 {
		t.Errorf("the history is not linearizable: %v, %v", violations, err)
	}
}
