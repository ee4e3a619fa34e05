package rpc

import (
	"reflect"
	"testing"

	"pipelinedht/partition"
)

// testdata/release.txt has no samples of these messages: the release that wrote it does not know them.
func TestPollWithIDAndProgressRoundTrip(t *testing.T) {
	withID := samplePoll(0, Part{})
	withID.ID = 1 << 63
	for _, q := range []Call{withID, &Progress{Version: 41, Polls: []uint64{1, 1 << 63}}} {
		if got, err := DecodeRequest(join(EncodeRequest(q))); err != nil || !reflect.DeepEqual(got, q) {
			t.Errorf("%+v arrives as %+v, %v", q, got, err)
		}
	}
	sent, got := &Progress{Polls: []uint64{1 << 63}, Closed: partition.Stamp(1797526574215038)}, new(Progress)
	if err := DecodeResponse(got, join(EncodeResponse(sent, nil))); err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("%+v comes back as %+v, %v", sent, got, err)
	}
}
