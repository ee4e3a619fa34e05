package node

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/pipenet"
)

func TestMain(m *testing.M) {
	clock.Earliest = time.Date(1990, time.January, 1, 0, 0, 0, 0, time.UTC) // simulated time starts in 2000
	m.Run()
}

// startNode starts a standalone node at NAME:1, and waits until it is ready. Call it in simulated time.
func startNode(t *testing.T, network *pipenet.Net, name string) *Node {
	t.Helper()
	booted := time.Now().Add(-24 * time.Hour) // a machine that has just booted would wait for its clock
	n, err := Open(t.Context(), Config{
		Name:           name,
		Partitions:     16,
		Listener:       network.Listen(name + ":1"),
		Dial:           network.Dial,
		MonotonicClock: func() time.Duration { return time.Since(booted) },
		Lookup:         func(context.Context, string) ([]netip.Addr, error) { return nil, errors.New("no such host") },
		Logger:         slog.New(slog.DiscardHandler),
	})
	harness.Must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		errIs(t, n.Close(ctx), nil)
	})

	harness.Must(t, harness.PollEvery(10*time.Millisecond, time.Minute, n.Ready))
	return n
}

// errIs fails the test unless err is want.
func errIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("error: got %v, want one that is %q", err, want)
	}
}
