package router

import (
	"testing"

	"pipelinedht/partition"
)

// The Raft log of a restored disk has closed timestamps from before the restore.
func TestContinuityIgnoresTimestampsThatAreReplayedAtStart(t *testing.T) {
	r := New(t.Context(), Config{})
	r.Adopt(&partition.Map{Version: 1, Timestamp: 10}, false)
	r.Adopt(&partition.Map{Version: 2, Timestamp: 20}, false)
	r.Adopt(&partition.Map{Version: 3, Timestamp: 30}, true)
	r.Adopt(&partition.Map{Version: 4, Timestamp: 40}, true)

	if got := r.ContinuousSince(); got != 40 {
		t.Errorf("the node vouches for timestamps from %d on, want 40, the first that was closed while it was up", got)
	}
}
