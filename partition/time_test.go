package partition_test

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// Clients see a TTL rounded to the nearest second, so an expiry must be late by much less than half a second.
func TestExpiryIsNeverEarlyAndBarelyLate(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		now := partition.Time(rapid.Uint64Range(1, 1<<52).Draw(t, "now"))
		ttl := time.Duration(rapid.Int64Range(int64(time.Millisecond), int64(100*365*24*time.Hour)).Draw(t, "ttl"))
		late := now.Until(now.After(ttl)) - ttl
		if limit := min(ttl/1000+time.Microsecond, 132*time.Millisecond); late < 0 || late > limit {
			t.Fatalf("a TTL of %v expires %v late, want 0 to %v", ttl, late, limit)
		}
	})
}
