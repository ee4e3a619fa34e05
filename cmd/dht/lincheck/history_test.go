package lincheck

import (
	"testing"
	"testing/synctest"
	"time"
)

// Who waits for a change, and is told in the end that there was none, is told so of the end.
func TestTimedOutWaitLinearizesAtItsEnd(t *testing.T) {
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
			faults, err := h.Check()
			if err != nil || len(faults) != want {
				t.Errorf("changed: %t: got %v, %v, want %d faults", changed, faults, err, want)
			}
		})
	}
}
