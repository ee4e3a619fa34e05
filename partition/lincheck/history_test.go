package lincheck

import (
	"testing"
	"testing/synctest"
	"time"
)

// A long poll that times out reports the state at its end, so it must not miss a write during the wait.
func TestTimedOutLongPollThatMissesWriteIsViolation(t *testing.T) {
	for changed, want := range map[bool]int{false: 0, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			h := NewHistory()
			h.Record(1, Input{Kind: Write, Key: "k", Value: "a"}, Output{Tag: "1"}, h.Now())
			start := h.Now()
			time.Sleep(time.Second)
			if changed {
				h.Record(1, Input{Kind: Write, Key: "k", Value: "b"}, Output{Tag: "2"}, h.Now())
			}
			time.Sleep(time.Second)
			h.Record(2, Input{Kind: Read, Key: "k", Tag: "1", Wait: 2 * time.Second}, Output{Found: true, Tag: "1"}, start)
			violations, err := h.Check()
			if err != nil || len(violations) != want {
				t.Errorf("changed: %t: got %v, %v, want %d violations", changed, violations, err, want)
			}
		})
	}
}
