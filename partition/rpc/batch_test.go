package rpc

import (
	"testing"

	"pipelinedht/partition"
)

func TestBatchRetryClearsPreviousError(t *testing.T) {
	resp := &Batch{Requests: []*partition.Request{{Read: true}}}
	retried := &Batch{Requests: []*partition.Request{{Read: true, Err: partition.ErrNotPrimary}}}
	if err := DecodeResponse(retried, join(EncodeResponse(resp, nil))); err != nil || retried.Requests[0].Err != nil {
		t.Errorf("a successful response decodes as %v, %v", err, retried.Requests[0].Err)
	}
}
