package health

import (
	"testing"
	"time"
)

func TestPauseDetector(t *testing.T) {
	d := PauseDetector{Threshold: time.Second}
	if d.Observe(start, start.Add(time.Second)) || d.Resumed() != 0 {
		t.Error("a gap as long as the threshold counts as a pause")
	}
	resumed := start.Add(time.Minute)
	if !d.Observe(start, resumed) || d.Observe(resumed, resumed.Add(time.Millisecond)) {
		t.Error("want one pause, for the long gap")
	}
	if d.Resumed() != resumed || d.Longest() != time.Minute {
		t.Errorf("resumed at %v after %v, want %v and a minute", d.Resumed(), d.Longest(), resumed)
	}
}

func TestThreeClockStallsInTenMinutesCountAsFrequent(t *testing.T) {
	var s ClockStalls
	for i, want := range []bool{false, false, true} {
		now := start.Add(time.Duration(i) * time.Minute)
		if s.Record(now); s.AreFrequent(now) != want {
			t.Errorf("after %d stalls: got %v, want %v", i+1, !want, want)
		}
	}
	if s.AreFrequent(start.Add(clockStallWindow)) {
		t.Error("a stall still counts after ten minutes")
	}
}
