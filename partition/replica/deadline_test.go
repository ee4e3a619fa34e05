package replica

import (
	"errors"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestWriteIsRejectedOnceItsDeadlineMayHavePassed(t *testing.T) {
	const now, deadline partition.Time = 5_000_000, 6_000_000
	for name, c := range map[string]struct {
		adjust func(*ttlClock)
		want   error
	}{
		"before the deadline":      {func(*ttlClock) {}, nil},
		"at the deadline":          {func(c *ttlClock) { c.set(deadline, start) }, partition.ErrDeadline},
		"peers may be past it":     {func(c *ttlClock) { c.uncertainty = time.Second }, partition.ErrDeadline},
		"after a stall":            {func(c *ttlClock) { c.stalledAt = start }, errNoTime},
		"before the time is known": {func(c *ttlClock) { c.known = false }, errNoTime},
	} {
		n := newServingPrimary(onePartition(1))
		n.clock = ttlClock{}
		n.clock.set(now, start)
		c.adjust(&n.clock)

		op := putOp(1)
		op.Deadline = deadline
		if accepted, _, err := n.Propose(1, op, Lookup{}, start, 1000); accepted != (c.want == nil) || !errors.Is(err, c.want) {
			t.Errorf("%s: accepted %v with %v, want %v", name, accepted, err, c.want)
		}
	}
}

func TestRetryAfterDeadlineWaitsForTheAcceptedWrite(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	n.clock.set(1, start)
	op := putOp(1)
	op.Deadline = 6_000_000
	if accepted, _, err := n.Propose(1, op, Lookup{}, start, 1000); !accepted {
		t.Fatalf("the first attempt: %v, want it accepted", err)
	}

	n.clock.set(op.Deadline, start)
	op.Attempt++
	if _, _, err := n.Propose(2, op, Lookup{}, start, 1000); err != nil {
		t.Errorf("the retry: %v, want the outcome of the first attempt", err)
	}
}
