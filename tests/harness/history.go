package harness

import (
	"context"
	"time"

	"pipelinedht/partition/lincheck"
)

// Send executes an operation for the given client ID and records it in h, unless it certainly had no effect. Every
// third client sends single-operation batches, so that the batch endpoint is checked too.
func Send(h *lincheck.History, client int, to *Client, in lincheck.Input) (Reply, Outcome, error) {
	return SendContext(context.Background(), h, client, to, in)
}

// Recorder is a lincheck.History or a wrapper around one.
type Recorder interface {
	Now() time.Duration
	Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration)
}

// SendContext is like Send, but disconnects when ctx is done. Operations sent as a batch ignore ctx.
func SendContext(
	ctx context.Context, h Recorder, client int, to *Client, in lincheck.Input,
) (reply Reply, outcome Outcome, err error) {
	called := h.Now()
	if client%3 == 2 && CanBatch(in) {
		replies, outcomes, batchErr := to.SendBatch([]lincheck.Input{in})
		reply, outcome, err = replies[0], outcomes[0], batchErr
	} else {
		reply, outcome, err = to.SendContext(ctx, in)
	}
	if outcome != Failed {
		h.Record(client, in, reply.Output, called)
	}
	return reply, outcome, err
}

// CheckHistory fails the test unless the history of every key is linearizable.
func CheckHistory(t T, h *lincheck.History) {
	t.Helper()
	violations, err := h.Check()
	Must(t, err)
	for _, violation := range violations {
		t.Errorf("%v", violation)
	}
}
