package rpc

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
)

func TestBatchRetryClearsPreviousError(t *testing.T) {
	resp := &Batch{Requests: []*partition.Request{{Read: true}}}
	retried := &Batch{Requests: []*partition.Request{{Read: true, Err: partition.ErrNotPrimary}}}
	if err := DecodeResponse(retried, join(EncodeResponse(resp, nil))); err != nil || retried.Requests[0].Err != nil {
		t.Errorf("a successful response decodes as %v, %v", err, retried.Requests[0].Err)
	}
}

func TestResponseIsRefusedOnlyIfSecondCallWouldReturnMore(t *testing.T) {
	const full = maxBatchReadBytes / MaxBatchedValue
	for name, c := range map[string]struct {
		returned, leftOutBytes             int
		hasWrite, isSparing, wantIsRefused bool
	}{
		"the primary did not wait because of a write": {1, 100, true, false, true},
		"the sender asked for few values":             {1, 100, false, true, true},
		"the primary could have waited":               {1, 100, false, false, false},
		"the response is full":                        {full, 100, true, false, false},
		"the value is too large for a batch":          {1, MaxBatchedValue + 1, true, false, false},
	} {
		for _, memory := range []*admission.Charge{admission.NewCharge(t.Context(), admission.NewBudget(1<<20), 0), nil} {
			batch := &Batch{IsSparing: c.isSparing, Requests: []*partition.Request{{Read: !c.hasWrite}, {Read: true}}}
			batch.Requests[1].Result.Record.LeftOut = c.leftOutBytes
			for range c.returned {
				req := &partition.Request{Read: true}
				req.Result.Record.Value = make([]byte, MaxBatchedValue)
				batch.Requests = append(batch.Requests, req)
			}

			batch.ChargeResponse(memory)

			want := c.wantIsRefused && memory != nil
			if isDropped := admission.ValueBytes(batch.Requests) == 0; memory.IsRefused() != want || isDropped != want {
				t.Errorf("%s: refused is %t and dropped is %t, want %t", name, memory.IsRefused(), isDropped, want)
			}
		}
	}
}
