package clock

import (
	"log/slog"
	"testing"
	"time"
)

// steppedWatch is a PauseWatch of two clocks that a test moves.
type steppedWatch struct {
	*PauseWatch
	now [2]time.Duration
}

func newSteppedWatch() *steppedWatch {
	w := new(steppedWatch)
	w.PauseWatch = NewPauseWatch(slog.New(slog.DiscardHandler),
		func() time.Duration { return w.now[0] }, func() time.Duration { return w.now[1] })
	return w
}

func (w *steppedWatch) run(ticks int) {
	for range ticks {
		w.now[0] += pauseTick
		w.now[1] += pauseTick
		w.tick()
	}
}

func TestProcessPauseIsDetectedWhenEitherClockJumps(t *testing.T) {
	for clock := range 2 {
		w := newSteppedWatch()
		before := w.Epoch()
		w.now[clock] += 10 * time.Minute
		if w.IsCurrent(before) {
			t.Errorf("clock %d: what arrived before the pause is current until the next tick", clock)
		}
		w.run(backlogTicks - 1)
		backlog := w.Epoch()
		if w.IsCurrent(backlog) {
			t.Errorf("clock %d: what is accepted just after the pause is current", clock)
		}
		w.run(1)
		if w.IsCurrent(before) || w.IsCurrent(backlog) || !w.IsCurrent(w.Epoch()) {
			t.Errorf("clock %d: after the node has accepted its backlog, only the new generation should be current", clock)
		}
	}
}

func TestShortPausesAccumulateOnlyWhenCloseTogether(t *testing.T) {
	for ticksBetween, wantCurrent := range map[int]bool{1: false, backlogTicks + 1: true} {
		w := newSteppedWatch()
		before := w.Epoch()
		for range 10 {
			w.now[0] += longPause / 2
			w.run(ticksBetween)
		}
		if got := w.IsCurrent(before); got != wantCurrent {
			t.Errorf("with %d ticks between the pauses: current is %v, want %v", ticksBetween, got, wantCurrent)
		}
	}
}

func TestPauseWatchIgnoresIdleTimeAndBackwardClockStep(t *testing.T) {
	w := newSteppedWatch()
	before := w.Epoch()
	w.run(1000)
	w.now[1] -= time.Hour
	if !w.IsCurrent(before) {
		t.Error("the generation has ended")
	}
}
