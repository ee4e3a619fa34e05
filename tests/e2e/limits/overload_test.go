//go:build e2e

package limits_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestOverloadLosesNothing runs far more clients than the nodes can serve, each on its own connection and without
// pauses. Requests may be rejected, but no client starves, and no acknowledged write is lost.
func TestOverloadLosesNothing(t *testing.T) { // not parallel: it would starve the nodes of other tests
	seed := soak.Seed(t)
	nodes := harness.DurableCluster(t, 3)
	before := harness.AwaitSettled(t, nodes)
	acknowledged := make([]harness.Pairs, soak.Size(150, 600)) // by client
	var running sync.WaitGroup
	for i := range acknowledged {
		running.Go(func() { acknowledged[i] = writeWithoutPause(t, nodes[i%3], i, harness.Rand(seed, uint64(i))) })
	}
	running.Wait()
	if after := harness.AwaitSettled(t, nodes); after.Version != before.Version {
		expectStall(t, nodes)
	}
	for i, pairs := range acknowledged {
		harness.VerifyValues(t, pairs, nodes[(i+1)%3])
	}
}

// writeWithoutPause writes values of up to 512 KiB until ten are acknowledged, and returns those.
func writeWithoutPause(t *testing.T, n *harness.Node, id int, rng *rand.Rand) harness.Pairs {
	client := harness.NewClient(n.Address())
	defer client.Close()
	acknowledged := make(harness.Pairs)
	deadline := time.Now().Add(2 * time.Minute)
	for attempt := 0; len(acknowledged) < 10; attempt++ {
		key := fmt.Sprintf("client-%d-%d", id, attempt)
		length := []int{100, 100, 1000, 10_000, 100_000, 512 << 10}[rng.IntN(6)]
		value := key + strings.Repeat("v", length)
		_, outcome, err := client.Send(lincheck.Input{Kind: lincheck.Write, Key: key, Value: value})
		if outcome == harness.Done {
			acknowledged[key] = value
		} else if outcome == harness.Invalid || time.Now().After(deadline) {
			t.Errorf("PUT %s after %d acknowledged writes: %v", key, len(acknowledged), err)
			break
		}
	}
	return acknowledged
}

// expectStall checks that the metrics show a cause for a change of roles: a process or a disk has stood still.
// Queued requests alone must never delay a heartbeat; see also TestSaturatedLinksDoNotChangePartitionMap.
func expectStall(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	stall, err := harness.MaxDurationMetric("dht_longest_stall_seconds", nodes)
	must(t, err)
	batch, err := harness.MaxDurationMetric("dht_longest_batch_seconds", nodes)
	must(t, err)
	// A heartbeat every 250 ms and suspicion after one second leave 750 ms of slack. A heartbeat passes through four
	// goroutines, two on each side, and each of them may stall. And a replica is rightly dropped if its disk takes a
	// second for one batch.
	if stall < 750*time.Millisecond/4 && batch < time.Second {
		t.Errorf("the partition map has changed, though the longest stall took only %v, and the longest batch %v", stall, batch)
	}
}
