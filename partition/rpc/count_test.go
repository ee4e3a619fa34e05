package rpc

import (
	"errors"
	"reflect"
	"testing"

	"pipelinedht/partition"
)

func TestCountRoundTrip(t *testing.T) {
	q := &Count{Partitions: []partition.ID{3, 700}, Prefix: []byte("a"), After: []byte("a1"), Resume: []byte("a2")}
	got, err := DecodeRequest(join(EncodeRequest(q)))
	if err != nil || !reflect.DeepEqual(got, q) {
		t.Fatalf("got %+v, %v, want %+v", got, err, q)
	}
	resp := *q
	resp.Keys, resp.Finished, resp.Resume = 300, 1, []byte("a9")
	if err := DecodeResponse(q, join(EncodeResponse(&resp, nil))); err != nil || !reflect.DeepEqual(q, &resp) {
		t.Errorf("got %+v, %v, want %+v", q, err, resp)
	}
	resp.Finished = 3
	if err := DecodeResponse(q, join(EncodeResponse(&resp, nil))); !errors.Is(err, errMalformedResponse) {
		t.Errorf("more partitions are finished than were requested: got %v", err)
	}
}
