package host

import (
	"context"
	"sync"
	"time"
)

// overrun runs a periodic cleanup job and measures how far it is behind schedule. One round of the job consists of one
// or more calls (turns), and should fit in interval. The excess time is reported as the job's lag.
//
// The age of the removed items would be a worse measure of lag: it is known only afterwards, and is large after any
// downtime.
type overrun struct {
	interval time.Duration

	mu    sync.Mutex
	took  []time.Duration // latest duration of each turn
	turn  int
	began time.Time // start of the running turn; zero between turns
}

func newOverrun(interval time.Duration, turns int) *overrun {
	return &overrun{interval: interval, took: make([]time.Duration, turns)}
}

// loop returns a function that calls f at even intervals, once per turn, and times each call. The function returns when
// its context is done.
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

// lag returns the amount by which a round exceeds the interval. It includes the running turn, so it keeps rising if a
// turn hangs.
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
