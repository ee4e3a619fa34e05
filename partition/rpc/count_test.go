package rpc

import (
	"errors"
	"reflect"
	"testing"

	"pipelinedht/partition"
)

func TestACountTravelsBothWays(t *testing.T) {
	q := &Count{Partitions: []partition.ID{3, 700}, Prefix: []byte("a"), After: []byte("a1"), Resume: []byte("a2")}
	got, err := DecodeRequest(join(EncodeRequest(q)))
	if err != nil || !reflect.DeepEqual(got, q) {
		t.Fatalf("got %+v, %v, want %+v", got, err, q)
	}
	answered := *q
	answered.Keys, answered.Finished, answered.Resume = 300, 1, []byte("a9")
	if err := DecodeResponse(q, join(EncodeResponse(&answered, nil))); err != nil || !reflect.DeepEqual(q, &answered) {
		t.Errorf("got %+v, %v, want %+v", q, err, answered)
	}
	answered.Finished = 3
	if err := DecodeResponse(q, join(EncodeResponse(&answered, nil))); !errors.Is(err, errMalformedAnswer) {
		t.Errorf("more partitions are finished than were asked for: got %v", err)
	}
}
