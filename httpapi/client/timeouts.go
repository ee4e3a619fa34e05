package client

import (
	"context"
	"errors"
	"io"
	"time"
)

const (
	// patience is the time without an answer of any node after which the caller gives up.
	patience = time.Minute
	// turnPause is the pause between a failed request and the next node.
	turnPause = 200 * time.Millisecond
	// answerSilence is how long a node may send nothing in the middle of its answer. A node that hangs does
	// not close its connections.
	answerSilence = 15 * time.Second
)

// retryPause is how long to wait after a request that failed, or that was answered at once although it was to
// wait.
const retryPause = time.Second

// pause waits for d. It returns false if ctx ended before.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// silence is a timer that ends a request when a node sends nothing.
type silence struct {
	*time.Timer
	cancel context.CancelCauseFunc
}

var errSilent = errors.New("the node does not respond")

// untilSilent returns a context that ends after d, unless the timer is reset before.
func untilSilent(ctx context.Context, d time.Duration) (context.Context, silence) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, silence{time.AfterFunc(d, func() { cancel(errSilent) }), cancel}
}

func (s silence) end() {
	s.Stop()
	s.cancel(nil)
}

// audible is the body of an answer. Each piece of it gives the node more time for the next one.
type audible struct {
	io.Reader
	silence silence
	limit   time.Duration
}

func (a audible) Read(p []byte) (int, error) {
	n, err := a.Reader.Read(p)
	a.silence.Reset(a.limit)
	return n, err
}
