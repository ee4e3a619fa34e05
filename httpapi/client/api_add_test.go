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

func TestErrorOfAddBeyondBoundHasCounter(t *testing.T) {
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/db/k" || r.URL.Query().Has("atomic") {
			w.WriteHeader(http.StatusPreconditionFailed)
		}
		if r.URL.Path == "/db/k" {
			io.WriteString(w, "-7\n")
		} else {
			io.WriteString(w, `{"status":412,"line":1,"code":"out_of_bounds","key":"k","value":"-7","etag":"3"}`+"\n")
		}
	})
	bound := client.AddOptions{Min: new(int64(-7))}
	add := []client.Op{client.OpAdd("k", -1, bound)}

	results, batchErr := c.BatchAll(t.Context(), add)
	atomicErr := errorOf(c.Atomic(t.Context(), add))
	for name, err := range map[string]error{
		"add": errorOf(c.Increment(t.Context(), "k", -1, bound)), "batch": batchErr, "result": results[0].Err, "transaction": atomicErr,
	} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Counter != -7 {
			t.Errorf("%s: got %#v, want the Counter -7", name, err)
		}
	}
	if e, ok := errors.AsType[*client.CheckError](atomicErr); !ok || e.Counter != -7 {
		t.Errorf("got %#v, want a *CheckError with the Counter -7", atomicErr)
	}
}
