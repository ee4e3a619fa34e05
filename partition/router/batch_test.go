package router

import (
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
)

// The first attempt is part of the batch, and the retries are separate RPCs. The retries must remember that the first
// attempt may have been executed.
func TestBatchWriteStaysAmbiguousAfterLostResponse(t *testing.T) {
	for _, c := range []struct {
		name     string
		replies  []reply
		want     error
		attempts int // Op.Attempt of the first retry
	}{
		{"lost, then success", []reply{lost, done}, nil, 2},
		{"lost, then refused until the timeout", []reply{lost, unavailable}, partition.ErrUnknown, 2},
		{"lost, then an old ID", []reply{lost, oldID, done}, partition.ErrUnknown, 2},
		{"not sent, then refused until the timeout", []reply{notSent, unavailable}, partition.ErrUnavailable, 1},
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
				// req.Op is the operation as it was sent in the batch.
				if second := net.sent[1].op; second.ID != req.Op.ID || second.Attempt != c.attempts {
					t.Errorf("retried as attempt %d of %v, want attempt %d of %v", second.Attempt, second.ID, c.attempts, req.Op.ID)
				}
			})
		})
	}
}
