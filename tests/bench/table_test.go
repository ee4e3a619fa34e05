package main

import (
	"testing"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

func TestRatioIsComputedPerRound(t *testing.T) {
	at := func(seconds ...time.Duration) *row {
		r := new(row)
		for _, s := range seconds {
			result := &loadgen.Result{Elapsed: s * time.Second}
			result.Reads.Add(time.Millisecond)
			r.samples = append(r.samples, sample{Result: result, opsPerRequest: 1})
		}
		return r
	}
	// Rates of 1, 1/2 and 1/4 against 1/2, 1/2 and 1/2.
	if got := at(1, 2, 4).ratio(rate, at(2, 2, 2)); got != 1 {
		t.Errorf("got a median ratio of %v, want 1", got)
	}
}
