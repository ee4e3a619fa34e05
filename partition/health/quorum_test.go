package health

import (
	"testing"
	"time"
)

func TestQuorumDetector(t *testing.T) {
	lost := time.Unix(1000, 0)
	d := NewQuorumDetector(lost)
	for _, step := range []struct {
		after    time.Duration
		responds bool
		want     QuorumVerdict
	}{
		{0, true, Undecided},
		{ElectionTimeout - 1, false, Undecided},
		{ElectionTimeout, false, QuorumLost},
		{time.Minute, true, Undecided}, // the voters are back, and may elect a leader
		{time.Minute + CutOffTimeout - 1, true, Undecided},
		{time.Minute + CutOffTimeout, true, CutOff},
		{2 * time.Minute, false, QuorumLost},
	} {
		if got := d.Observe(step.responds, lost.Add(step.after)); got != step.want {
			t.Errorf("after %v, a quorum responds: %v: got verdict %d, want %d", step.after, step.responds, got, step.want)
		}
	}
}
