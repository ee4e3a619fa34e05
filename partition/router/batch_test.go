package router

import (
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
)

// The first attempt travels with the batch and the others alone. They must know what the first one may have done.
func TestBatchWriteStaysAmbiguousAfterLostResponse(t *testing.T) {
	for _, c := range []struct {
		name     string
		replies  []reply
		want     error
		attempts int // of the second sending
	}{
		{"lost, then answered", []reply{lost, done}, nil, 2},
		{"lost, then refused to the end", []reply{lost, unavailable}, partition.ErrUnknown, 2},
		{"lost, then an old ID", []reply{lost, oldID, done}, partition.ErrUnknown, 2},
		{"not sent, then refused to the end", []reply{notSent, unavailable}, partition.ErrUnavailable, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &scriptedNet{replies: c.replies}
				r, stop := startRouter(net, mapWithPrimary(1, 2))
				defer stop()
				req := &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v")}}
				r.Batch(t.Context(), []*partition.Request{req})
				wantOnly(t, req.Err, c.want)
				if c.want == nil && (req.Err != nil || req.Outcome.Stamp != 9) {
					t.Errorf("got %+v, %v, want the outcome", req.Outcome, req.Err)
				}
				// q.Op is the operation as it was in the batch.
				if retries := net.sent[1].op; retries.ID != req.Op.ID || retries.Attempt != c.attempts {
					t.Errorf("repeated as attempt %d of %v, want attempt %d of %v", retries.Attempt, retries.ID, c.attempts, req.Op.ID)
				}
			})
		})
	}
}
