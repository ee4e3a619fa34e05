package kv_test

import (
	"log/slog"
	"testing"
	"time"

	"pipelinedht/partition/kv"
	"pipelinedht/partition/latency"
)

// traceCounter is a kv.Source that counts the calls to TraceID.
type traceCounter struct {
	numberedClient
	calls int
}

func (c *traceCounter) TraceID() string {
	c.calls++
	return ""
}

// A request that is not logged must not pay for looking up or parsing a trace header.
func TestTraceIDIsComputedOnlyForLoggedRequests(t *testing.T) {
	for _, c := range []struct {
		access kv.AccessLog
		took   time.Duration
		want   int
	}{
		{kv.LogOff, time.Millisecond, 0},
		{kv.LogWrites, time.Millisecond, 0},
		{kv.LogAll, time.Millisecond, 1},
		{kv.LogOff, time.Minute, 1},
	} {
		s, _ := newService(kv.Config{AccessLog: c.access, Logger: slog.New(slog.DiscardHandler)})
		source := new(traceCounter)
		get := kv.Operation{Verb: kv.VerbGet, Took: c.took}

		s.Observe(source, get)
		s.LogIfSlow(source, get, new(latency.Trace))

		if source.calls != c.want {
			t.Errorf("get of %v with access log %q: got %d calls to TraceID, want %d", c.took, c.access, source.calls, c.want)
		}
	}
}
