package health

import "time"

// PauseDetector detects that this process did not run for a while: it was stopped, swapped out or starved of CPU. A
// paused process receives nothing, so its peers must not become suspect for that.
type PauseDetector struct {
	Threshold time.Duration // a longer gap is a pause

	resumed Instant
	longest time.Duration
}

// Observe records a gap between two moments at which the process ran, and reports whether it was a pause.
func (d *PauseDetector) Observe(last, now Instant) (paused bool) {
	gap := now.Sub(last)
	d.longest = max(d.longest, gap)
	if gap <= d.Threshold {
		return false
	}
	d.resumed = now
	return true
}

// Resumed returns when the last pause ended.
func (d *PauseDetector) Resumed() Instant { return d.resumed }

// Longest returns the longest gap so far, pause or not.
func (d *PauseDetector) Longest() time.Duration { return d.longest }

// A node counts as slow if its clock stalls three times within clockStallWindow.
const clockStallWindow = 10 * time.Minute

// ClockStalls remembers when the monotonic clock last stood still, as it does in a paused virtual machine. A
// PauseDetector cannot see that. Each stall costs the node its leases, so requests wait.
type ClockStalls struct {
	last [3]Instant // the newest first
}

// Record records a stall that has just ended.
func (s *ClockStalls) Record(now Instant) {
	copy(s.last[1:], s.last[:])
	s.last[0] = now
}

// AreFrequent reports whether the node counts as slow because of its clock.
func (s *ClockStalls) AreFrequent(now Instant) bool {
	oldest := s.last[len(s.last)-1]
	return oldest != 0 && now.Sub(oldest) < clockStallWindow
}
