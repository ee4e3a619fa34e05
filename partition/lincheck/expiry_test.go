package lincheck

import (
	"testing"
	"testing/synctest"
	"time"
)

// Nothing has to expire while no node knows the time. Afterwards, overdue values expire within the usual delay.
func TestExpiryMayBeLateAfterClockOutage(t *testing.T) {
	const lostUntil = 20 * time.Second
	for seen, want := range map[time.Duration]int{lostUntil: 0, lostUntil + 4*time.Second: 0, lostUntil + 6*time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := NewHistory()
			h.Record(1, Input{Kind: Write, Key: "k", Value: "a", TTL: 2 * time.Second}, Output{Tag: "1"}, h.Now())
			h.RecordClockOutage(time.Second, lostUntil)
			time.Sleep(seen)
			h.Record(2, Input{Kind: Read, Key: "k"}, Output{Found: true, Value: "a", Tag: "1"}, h.Now())
			violations, err := h.Check()
			if err != nil || len(violations) != want {
				t.Errorf("seen after %v: got %v, %v, want %d violations", seen, violations, err, want)
			}
		})
	}
}
