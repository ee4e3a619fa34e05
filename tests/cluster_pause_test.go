package tests

import (
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// pauseInTurn freezes the nodes of a new cluster one after another. Requests must wait, not fail. It reports whether
// the partition map has changed.
func pauseInTurn(t *testing.T, pause time.Duration, count int) (nodes []*harness.Node, changed bool) {
	t.Helper()
	nodes = harness.Cluster(t, 3)
	before := harness.AwaitSettled(t, nodes)
	w := startRegisterWorkload(t, nodes, nil)
	for i := range count {
		w.awaitTraffic()
		must(t, nodes[i%3].Freeze())
		<-time.After(pause)
		must(t, nodes[i%3].Thaw())
	}
	return nodes, w.verify().Version != before.Version
}

func TestPauseOfLeaseLengthFailsNoRequest(t *testing.T) {
	t.Parallel()
	pauseInTurn(t, 1200*time.Millisecond, size(6, 2))
}

func TestPauseBelowFailureTimeoutKeepsPartitionMap(t *testing.T) {
	t.Parallel()
	// Nodes send four heartbeats a second and suspect a peer after one second without any. So a pause of about this
	// length can trigger a failover.
	const detectablePause = 700 * time.Millisecond
	retryIfInconclusive(t, func(t *testing.T) {
		nodes, changed := pauseInTurn(t, 500*time.Millisecond, size(12, 3))
		if !changed {
			return
		}
		stall, err := harness.MaxDurationMetric("dht_longest_stall_seconds", nodes)
		must(t, err)
		if stall >= detectablePause {
			t.Skipf("the map has changed, but the machine has stretched a pause to %v", stall)
		}
		t.Errorf("the map has changed, although no node stalled for more than %v", stall)
	})
}
