//go:build e2e

package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// pauseInTurn freezes the nodes of a new cluster one after another. Requests must wait, not fail. It reports whether
// the partition map has changed.
func pauseInTurn(t *testing.T, pause time.Duration, count int) (nodes []*harness.Node, changed bool) {
	t.Helper()
	nodes = harness.Cluster(t, 3)
	before := harness.AwaitSettled(t, nodes)
	w := clients.StartRegisterWorkload(t, nodes, nil)
	for i := range count {
		w.AwaitTraffic()
		must(t, nodes[i%3].Freeze())
		<-time.After(pause)
		must(t, nodes[i%3].Thaw())
	}
	return nodes, w.Verify().Version != before.Version
}

func TestPauseOfLeaseLengthFailsNoRequest(t *testing.T) {
	t.Parallel()
	pauseInTurn(t, 1200*time.Millisecond, soak.Size(2, 6))
}

func TestPauseBelowFailureTimeoutKeepsPartitionMap(t *testing.T) {
	t.Parallel()
	// Nodes send four heartbeats a second and suspect a peer after one second without any. So a pause of about this
	// length can trigger a failover.
	const detectablePause = 700 * time.Millisecond
	retryIfInconclusive(t, func(t *testing.T) {
		nodes, changed := pauseInTurn(t, 500*time.Millisecond, soak.Size(3, 12))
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

// retryIfInconclusive runs a test whose premise a busy machine can break. An attempt that finds it broken skips itself,
// after checking everything that holds regardless. If every attempt does, the test is skipped.
func retryIfInconclusive(t *testing.T, attempt func(t *testing.T)) {
	t.Helper()
	attempts := soak.Size(2, 3)
	for i := range attempts {
		skipped := false
		t.Run(fmt.Sprint("attempt ", i+1), func(t *testing.T) {
			defer func() { skipped = t.Skipped() && !t.Failed() }()
			attempt(t)
		})
		if !skipped {
			return
		}
	}
	t.Skipf("all %d attempts were inconclusive", attempts)
}
