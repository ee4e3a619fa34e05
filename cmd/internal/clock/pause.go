package clock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// longPause is the shortest process pause after which waiting requests with an idempotency key are rejected as too
	// old. Shorter pauses are harmless, because the stored result of such a request outlives its last permitted retry
	// by 30 s.
	longPause = 20 * time.Second
	// pauseTick is how often a PauseWatch reads its clocks. A gap of more than two ticks is a pause.
	pauseTick = 500 * time.Millisecond
	// backlogTicks is how many consecutive ticks the process must run before its listen backlog is assumed to be
	// drained. Pauses that are closer together are added up.
	backlogTicks = 4
)

// PauseWatch detects long process pauses, and numbers the periods between them as generations. A request that arrived
// in an earlier generation may be arbitrarily old. The time just after a pause is a separate generation that is never
// current, because new requests cannot be told from those that waited in the listen backlog.
//
// It watches several clocks, because no single clock shows every pause. The monotonic clock shows a stopped process and
// a suspend. A virtual machine pause shows in the raw wall clock if that is corrected afterwards, and otherwise only in
// the TTL clock, once a peer reports the time. Setting a clock ahead looks like a pause, which costs some clients a
// retry.
type PauseWatch struct {
	log        *slog.Logger
	generation atomic.Uint64

	mu              sync.Mutex
	clocks          []func() time.Duration
	readings        []time.Duration // the last reading of each clock
	paused          time.Duration   // the sum of the pauses since the process last ran for backlogTicks
	ticksSincePause int
	hasBacklog      bool
}

// NewPauseWatch returns a PauseWatch for the given clocks, which may have any origin and are never read concurrently.
// The caller must call Run.
func NewPauseWatch(log *slog.Logger, clocks ...func() time.Duration) *PauseWatch {
	w := &PauseWatch{log: log, clocks: clocks}
	for _, read := range clocks {
		w.readings = append(w.readings, read())
	}
	return w
}

// Epoch returns the generation for a request that arrives now. It implements httpapi.Pauses, and is unrelated to
// partition epochs. It reads no clock, so after a pause that has not been detected yet it returns the old generation,
// which is safe.
func (w *PauseWatch) Epoch() uint64 { return w.generation.Load() }

// IsCurrent returns false if a request that arrived in the given generation may have been delayed by a long pause. The
// pause may have come after the generation began, or immediately before.
func (w *PauseWatch) IsCurrent(generation uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.observeLocked() // the background ticker may not have noticed the pause yet
	return !w.hasBacklog && generation == w.generation.Load()
}

// Run reads the clocks regularly, so that an idle node does not look paused, until ctx is done.
func (w *PauseWatch) Run(ctx context.Context) {
	for {
		select {
		case <-time.After(pauseTick):
			w.tick()
		case <-ctx.Done():
			return
		}
	}
}

func (w *PauseWatch) tick() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.ticksSincePause++
	w.observeLocked()
	if w.ticksSincePause < backlogTicks {
		return
	}

	w.paused = 0
	if w.hasBacklog {
		w.hasBacklog = false
		w.generation.Add(1)
	}
}

func (w *PauseWatch) observeLocked() {
	var gap time.Duration
	for i, read := range w.clocks {
		now := read()
		gap = max(gap, now-w.readings[i])
		w.readings[i] = now
	}
	if gap <= 2*pauseTick {
		return
	}

	w.ticksSincePause = 0
	w.paused += min(gap, longPause) // a clock may jump by centuries, and the sum must not overflow
	if w.paused >= longPause && !w.hasBacklog {
		w.hasBacklog = true
		w.generation.Add(1)
		w.log.Warn("this node was paused, or a clock jumped ahead: rejecting requests with an idempotency key that may have been "+
			"queued during the pause",
			"gap", gap.Round(time.Second))
	}
}
