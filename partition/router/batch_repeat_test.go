package router

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/rpc"
)

// The primary has executed the write and returned one value, but had no memory for the other.
func TestBatchRepeatsOnlyReadsOnceIfPrimaryLackedMemory(t *testing.T) {
	read := func(r partition.Record) *partition.Request {
		return &partition.Request{Read: true, Result: partition.Result{Found: true, Record: r}}
	}
	put := partition.Op{Kind: partition.OpPut, Key: []byte("w")}
	small, leftOut := partition.Record{Value: []byte("v")}, partition.Record{LeftOut: 1000}
	respond := func(requests ...*partition.Request) reply { return replyWith(&rpc.Batch{Requests: requests}, nil) }

	for name, c := range map[string]struct {
		second  reply
		charged int
	}{
		"served":         {respond(read(small), read(partition.Record{Value: make([]byte, 1000)})), 1001},
		"left out again": {respond(read(small), read(leftOut)), 1001},
		"no response":    {reply{hang: true}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			net := &scriptedNet{replies: []reply{respond(&partition.Request{Op: put}, read(small), read(leftOut)), c.second}}
			r, stop := startRouter(net, mapWithPrimary(1, 2))
			defer stop()
			charge := admission.NewCharge(t.Context(), admission.NewBudget(1<<20), 0)
			defer charge.Release()
			requests := []*partition.Request{{Op: put}, {Read: true, Op: partition.Op{Key: []byte("a")}}, {Read: true, Op: partition.Op{Key: []byte("b")}}}

			start := time.Now()
			r.Batch(charge, requests)
			t.Logf("%s: after %v, the small read has %v", name, time.Since(start), requests[1].Err)
			if requests[0].Err != nil || len(net.sent) != 2 || charge.Kept() != c.charged {
				t.Errorf("%s: got %v for the write, %d calls and %d bytes charged, want success, 2 and %d",
					name, requests[0].Err, len(net.sent), charge.Kept(), c.charged)
			}
		})
	}
}
