package client_test

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestBatchOfWritesRejectsIdempotencyKey(t *testing.T) {
	ctx := client.WithIdempotencyKey(t.Context(), "order 7")
	for op, want := range map[string]error{
		"": client.ErrNotDone, "put": client.ErrNotDone, "add": client.ErrNotDone, "delete": client.ErrNotDone, "get": nil, "restore": nil,
	} {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) {
			if want != nil {
				t.Errorf("%q was sent", op)
			}
			io.WriteString(w, `{"status":200}`+"\n")
		})
		got := errors.New("no result")
		for _, err := range c.Batch(ctx, slices.Values([]record.Operation{{Op: op, Key: "k"}})) {
			got = err
		}
		if !errors.Is(got, want) {
			t.Errorf("%q: got %v, want %v", op, got, want)
		}
	}
}
