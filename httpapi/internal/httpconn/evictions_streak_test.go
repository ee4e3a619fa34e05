package httpconn

import (
	"testing"
	"time"
)

func TestStreakOfEvictionsStartsAgainAfterPause(t *testing.T) {
	var e evictions
	now := time.Now()
	evict := func(count int, every time.Duration) bool {
		for range count {
			now = now.Add(every)
			e.record(now, 0)
		}
		return e.areOngoing(now)
	}

	for round := range 2 {
		now = now.Add(maxStreakGap)
		if evict(2, minStreakTime) {
			t.Errorf("round %d: two evictions are reported as a streak", round)
		}
		if !evict(minStreakCount, time.Second) {
			t.Errorf("round %d: lasting evictions are not reported", round)
		}
	}

	now = now.Add(maxStreakGap)
	if evict(minStreakCount, time.Millisecond) {
		t.Error("a burst of evictions after a pause is reported as a streak")
	}
}
