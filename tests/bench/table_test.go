package main

import (
	"testing"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

func TestLinesAreComparedWithinARound(t *testing.T) {
	at := func(seconds ...time.Duration) *line {
		l := new(line)
		for _, s := range seconds {
			result := &loadgen.Result{Elapsed: s * time.Second}
			result.Reads.Add(time.Millisecond)
			l.samples = append(l.samples, sample{Result: result, each: 1})
		}
		return l
	}
	// Rates of 1, 1/2 and 1/4 against 1/2, 1/2 and 1/2.
	if got := at(1, 2, 4).ratio(rate, at(2, 2, 2)); got != 1 {
		t.Errorf("got a median ratio of %v, want 1", got)
	}
}
