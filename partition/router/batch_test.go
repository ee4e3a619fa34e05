package router

import (
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/rpc"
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
				if c.want == nil && (req.Err != nil || req.Outcome.Timestamp != 9) {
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

// A batch that would have to queue for memory drops the values that it gets, so they should not cross the network.
func TestBatchAsksForFewValuesWhileOthersQueueForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		response := &rpc.Batch{Requests: []*partition.Request{{Read: true}}}
		net := &scriptedNet{replies: []reply{replyWith(response, nil)}}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()
		budget := admission.NewBudget(1 << 20)
		defer budget.TryAcquire(t.Context(), 1).Release()
		get := func() {
			r.Batch(admission.NewCharge(t.Context(), budget, 0), []*partition.Request{{Read: true, Op: partition.Op{Key: []byte("k")}}})
		}

		get()
		go budget.Acquire(t.Context(), 1<<20)
		synctest.Wait()
		get()

		if len(net.sent) != 2 || net.sent[0].isSparing || !net.sent[1].isSparing {
			t.Errorf("got %+v, want two calls, of which only the second is sparing", net.sent)
		}
	})
}
