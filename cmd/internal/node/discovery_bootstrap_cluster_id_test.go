package node

import (
	"testing"
	"time"

	"pipelinedht/cmd/internal/clock"
)

// When two clusters merge, the one with the lower ID survives. That must be the older one.
func TestClusterIDIsNotBackdatedByWrongClock(t *testing.T) {
	ran := time.Date(2026, time.December, 24, 10, 0, 0, 0, time.UTC)
	began := func(readings ...time.Time) time.Time {
		now := readings[0]
		c := clock.New(func() time.Time { return now }, func() time.Duration { return 0 })
		for _, now = range readings {
			c.Now()
		}
		return time.Unix(int64(newClusterID(c)>>32), 0)
	}
	if got := began(ran, ran.Add(-3*365*24*time.Hour)); got.Before(ran) {
		t.Errorf("a clock that was set back by years: the cluster began at %v, before its node", got)
	}
	if got := began(time.Unix(0, 0)); got.Before(ran) {
		t.Errorf("a new node whose clock stands at 1970: the cluster began at %v, before all others", got)
	}
}
