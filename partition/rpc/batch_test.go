package rpc

import (
	"testing"

	"pipelinedht/partition"
)

func TestBatchRetryClearsPreviousError(t *testing.T) {
	resp := &Batch{Requests: []*partition.Request{{Read: true}}}
	again := &Batch{Requests: []*partition.Request{{Read: true, Err: partition.ErrNotPrimary}}}
	if err := DecodeResponse(again, join(EncodeResponse(resp, nil))); err != nil || again.Requests[0].Err != nil {
		t.Errorf("a good answer is read as %v, %v", err, again.Requests[0].Err)
	}
}
