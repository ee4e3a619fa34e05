package clock

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

const year = 365 * 24 * time.Hour

func TestRawWallClockIsTrustedOnlyIfPlausible(t *testing.T) {
	ran := time.Date(2026, time.December, 24, 10, 0, 0, 0, time.UTC) // when the node last ran
	for _, s := range []struct {
		name    string
		raw     time.Duration // the raw wall clock at the start, relative to ran
		later   time.Duration // since the start
		trusted bool
	}{
		{"a short stop", time.Minute, 0, true},
		{"a holiday", 20 * 24 * time.Hour, 0, true},
		{"years ahead", 9 * year, time.Minute, false},
		{"years ahead, and nobody sets it", 9 * year, probation, true},
		{"an hour behind", -time.Hour, time.Minute, false},
		{"an hour behind, and nobody sets it: it was ahead before", -time.Hour, probation, true},
		{"behind all nodes", -50 * year, probation, false},
	} {
		elapsed := time.Duration(0)
		c := New(func() time.Time { return ran.Add(s.raw + elapsed) }, func() time.Duration { return elapsed })
		c.raiseFloor(ran)
		elapsed = s.later

		want := ran.Add(elapsed)
		if s.trusted {
			want = want.Add(s.raw)
		}
		if got, trusted := c.evaluate(); !got.Equal(want) || trusted != s.trusted {
			t.Errorf("%s: got %v, trusted: %v; want %v, %v", s.name, got, trusted, want, s.trusted)
		}
	}
}

// A machine's clock was minutes ahead when its node last ran, and still is at boot. Then it is corrected.
func TestStartupWaitEndsWhenClockStepsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		c := New(func() time.Time {
			if time.Since(start) < 5*time.Second {
				return time.Now().Add(8 * time.Minute)
			}
			return time.Now()
		}, func() time.Duration { return 20*time.Second + time.Since(start) })
		c.raiseFloor(start.Add(10 * time.Minute))
		c.AwaitCorrection(t.Context(), slog.New(slog.DiscardHandler), func(string) {})
		if took := time.Since(start); took < 4*time.Second || took > 6*time.Second {
			t.Errorf("waited %v, want until the clock was set, after 5 s", took)
		}
		if now := c.Now(); now.Before(start.Add(10 * time.Minute)) {
			t.Errorf("the time went back by %v", start.Add(10*time.Minute).Sub(now))
		}
	})
}

// Reading the monotonic clock takes a system call, which would be a twentieth of the cost of a write.
func TestNowRarelyReadsMonotonicClock(t *testing.T) {
	elapsed, readings := time.Duration(0), 0
	set := time.Duration(0)
	start := time.Date(2026, time.December, 24, 10, 0, 0, 0, time.UTC)
	c := New(func() time.Time { return start.Add(set + elapsed) }, func() time.Duration { readings++; return elapsed })
	for readings = 0; elapsed < time.Second; elapsed += 100 * time.Microsecond {
		if got := c.Now(); !got.Equal(start.Add(elapsed)) {
			t.Fatalf("after %v: got %v", elapsed, got)
		}
	}
	if readings > 100 {
		t.Errorf("10,000 calls in a second read the monotonic clock %d times, want 100", readings)
	}
	for _, set = range []time.Duration{-year, 9 * year} {
		if got := c.Now(); got.Sub(start.Add(elapsed)).Abs() > time.Second {
			t.Errorf("a step of %v is trusted at once: %v", set, got)
		}
	}
}
