package clock

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// longPause is the shortest pause that ends a generation. A receipt outlives the last retry that it must recognize by
	// 30 s, so shorter pauses are harmless.
	longPause = 20 * time.Second
	// pauseTick is how often a PauseWatch reads its clocks. A gap of more than two ticks is a pause.
	pauseTick = 500 * time.Millisecond
	// backlogTicks is for how many ticks in a row the process must run to have accepted all connections that waited in the
	// listen backlog. Pauses that follow each other more closely add up.
	backlogTicks = 4
)

// PauseWatch divides a node's life into generations, between which it was paused for long. What reached the node in an
// earlier generation may have waited for any length of time. The time just after a pause is a generation of its own, which is
// never current, because the node cannot tell what arrives then from what has waited.
//
// It watches several clocks, because none shows every pause. The monotonic clock shows a stopped process and a
// suspend. A paused virtual machine shows in the raw wall clock if that is set afterwards, and otherwise only in the TTL
// clock, when a peer reports it. A clock that is set ahead looks like a pause, which costs some clients a retry.
type PauseWatch struct {
	log        *slog.Logger
	generation atomic.Uint64

	mu         sync.Mutex
	clocks     []func() time.Duration
	readings   []time.Duration // the last of each clock
	paused     time.Duration   // the sum of the pauses since the process last ran for backlogTicks
	calmTicks  int             // since the last pause
	hasBacklog bool
}

// NewPauseWatch returns a watch of these clocks, whose origins do not matter. It never reads them concurrently. The
// caller must call Run.
func NewPauseWatch(log *slog.Logger, clocks ...func() time.Duration) *PauseWatch {
	w := &PauseWatch{log: log, clocks: clocks}
	for _, read := range clocks {
		w.readings = append(w.readings, read())
	}
	return w
}

// Epoch returns the generation of what arrives now. It is cheap, because it reads no clock: after a pause that is still
// unnoticed it returns the old generation, which errs on the safe side. Its name is that of httpapi.Pauses, and has
// nothing to do with the epoch of a partition.
func (w *PauseWatch) Epoch() uint64 { return w.generation.Load() }

// IsCurrent reports whether no long pause has come since the start of a generation, or just before it.
func (w *PauseWatch) IsCurrent(generation uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.observeLocked() // after a pause, a request may run before Run does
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

	w.calmTicks++
	w.observeLocked()
	if w.calmTicks < backlogTicks {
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

	w.calmTicks = 0
	w.paused += min(gap, longPause) // a clock may jump by centuries, and the sum must not overflow
	if w.paused >= longPause && !w.hasBacklog {
		w.hasBacklog = true
		w.generation.Add(1)
		w.log.Warn("this node was paused, or a clock was set ahead: it refuses requests with an idempotency key that may have waited meanwhile",
			"gap", gap.Round(time.Second))
	}
}
