package client_test

import (
	"errors"
	"math"
	"net/http"
	"sync/atomic"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

func TestWriteIsRetriedAfterIdleConnection408(t *testing.T) {
	for name, test := range map[string]struct {
		code     string
		refusals int32
		want     error
	}{
		"dismissed twice":    {errcode.Unavailable, 2, nil},
		"dismissed for ever": {errcode.Unavailable, math.MaxInt32, client.ErrNotDone},
		"too slow":           {errcode.TooSlow, 1, client.ErrNotDone},
	} {
		var requests atomic.Int32
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if got := r.UserAgent(); got != "dht-go" {
				t.Errorf("a node would send no dismissal to %q", got)
			}
			if requests.Add(1) > test.refusals {
				w.Header().Set("ETag", `"1"`)
				return
			}
			w.Header().Set(errcode.Header, test.code)
			w.WriteHeader(http.StatusRequestTimeout)
		})

		_, err := c.Put(t.Context(), "k", []byte("v"), client.PutOptions{})
		if !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}
