package host

import (
	"context"
	"sync"
	"time"
)

// overrun runs a periodic job, and tells how much longer than its interval a round takes. What the job removes is late by
// that much. The age of what it has met would say less: that is known only afterwards, and is large after any downtime.
type overrun struct {
	interval time.Duration

	mu    sync.Mutex
	took  []time.Duration // for each turn of a round, the last time
	turn  int
	began time.Time // zero between turns
}

func newOverrun(interval time.Duration, turns int) *overrun {
	return &overrun{interval: interval, took: make([]time.Duration, turns)}
}

// loop returns a function that calls f for each turn, until its context is done.
func (o *overrun) loop(f func(context.Context)) func(context.Context) {
	return every(o.interval/time.Duration(len(o.took)), func(ctx context.Context) {
		o.beginTurn()
		f(ctx)
		o.endTurn()
	})
}

func (o *overrun) beginTurn() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.turn = (o.turn + 1) % len(o.took)
	o.began = time.Now()
}

func (o *overrun) endTurn() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.took[o.turn] = time.Since(o.began)
	o.began = time.Time{}
}

// lag also rises during a turn that does not end.
func (o *overrun) lag() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()

	var round time.Duration
	for turn, took := range o.took {
		if turn == o.turn && !o.began.IsZero() {
			took = max(took, time.Since(o.began))
		}
		round += took
	}
	return max(round-o.interval, 0)
}
