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

func TestReadsAreRepeatedOnlyIfSecondCallWouldReturnMore(t *testing.T) {
	const full = maxBatchReadBytes / MaxBatchedValue
	for name, c := range map[string]struct {
		returned, leftOutBytes              int
		hasWrite, isSparing, wantIsRepeated bool
	}{
		"the primary did not wait because of a write": {1, 100, true, false, true},
		"the sender asked for few values":             {1, 100, false, true, true},
		"the primary could have waited":               {1, 100, false, false, false},
		"the response is full":                        {full, 100, true, false, false},
		"the value is too large for a batch":          {1, MaxBatchedValue + 1, true, false, false},
	} {
		memory := admission.NewCharge(t.Context(), admission.NewBudget(1<<20), 0)
		batch := &Batch{IsSparing: c.isSparing, Requests: []*partition.Request{{Read: !c.hasWrite}, {Read: true}}}
		batch.Requests[1].Result.Record.LeftOut = c.leftOutBytes
		for range c.returned {
			req := &partition.Request{Read: true}
			req.Result.Record.Value = make([]byte, MaxBatchedValue)
			batch.Requests = append(batch.Requests, req)
		}

		if got, want := batch.LackedMemory(), c.wantIsRepeated && !c.isSparing; got != want {
			t.Errorf("%s: LackedMemory is %t, want %t", name, got, want)
		}
		batch.ChargeResponse(memory)
		if isDropped := admission.ValueBytes(batch.Requests) == 0; memory.IsRefused() != c.isSparing || isDropped != c.isSparing {
			t.Errorf("%s: refused is %t and dropped is %t, want %t", name, memory.IsRefused(), isDropped, c.isSparing)
		}
	}
}

// A response that cannot be decoded to its end fails all operations, so there is no read to repeat.
func TestFailedReadsAreNotRepeatedForLackOfMemory(t *testing.T) {
	batch := &Batch{Requests: []*partition.Request{{}, {Read: true, Err: partition.ErrUnavailable}}}
	batch.Requests[1].Result.Record.LeftOut = 100
	if batch.LackedMemory() {
		t.Error("LackedMemory is true, want false")
	}
}
