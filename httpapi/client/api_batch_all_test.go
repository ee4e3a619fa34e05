package client_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"pipelinedht/httpapi/client"
)

// fullRequest returns a put that is so large that the next operation of a batch needs another request.
func fullRequest() client.Op {
	return client.OpPut("k", bytes.Repeat([]byte("v"), 512<<10), client.PutOptions{})
}

func TestBatchAllReportsOutcomeOfBatchAndOfEachOperation(t *testing.T) {
	get, put := client.OpGet("k"), client.OpPut("k", nil, client.PutOptions{})
	unknown, notDone, refused := client.ErrUnknown, client.ErrNotDone, client.ErrCondition
	for _, c := range []struct {
		name     string
		ops      []client.Op
		statuses []int // the response, which may be truncated
		want     error
		wantEach []error
	}{
		{"no operations", nil, nil, nil, nil},
		{"a missing key", []client.Op{put, get}, []int{200, 404}, nil, []error{nil, nil}},
		{"only a get succeeds", []client.Op{get, put}, []int{200, 412}, refused, []error{nil, refused}},
		{"a later write succeeds", []client.Op{put, put}, []int{412, 200}, unknown, []error{refused, nil}},
		{"a later write is unknown", []client.Op{put, put}, []int{503, 500}, unknown, []error{notDone, unknown}},
		{"not only conditions fail", []client.Op{put, put}, []int{412, 503}, notDone, []error{refused, notDone}},
		{"a get times out", []client.Op{get, put}, []int{504, 503}, notDone, []error{notDone, notDone}},
		{"a truncated response", []client.Op{put, get, fullRequest(), put}, []int{412}, unknown, []error{refused, notDone, unknown, notDone}},
	} {
		results, err := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			for _, status := range c.statuses {
				fmt.Fprintf(w, `{"status":%d,"found":%t}`+"\n", status, status != http.StatusNotFound)
			}
		}).BatchAll(t.Context(), c.ops)

		matchesMore := (c.want == unknown && errors.Is(err, notDone)) || (c.want != refused && errors.Is(err, refused))
		if !errors.Is(err, c.want) || matchesMore || len(results) != len(c.ops) {
			t.Fatalf("%s: got %d results and %v, want %d and %v", c.name, len(results), err, len(c.ops), c.want)
		}
		for i, want := range c.wantEach {
			if r := results[i]; !errors.Is(r.Err, want) || r.Unknown != (want == unknown) || r.Key != "k" {
				t.Errorf("%s: result %d is %+v, want %v", c.name, i, r, want)
			}
		}
	}
}
