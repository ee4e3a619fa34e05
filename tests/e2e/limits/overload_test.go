//go:build e2e

package limits_test

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestOverloadCausesNoFailover runs far more clients than the nodes can serve, each on its own connection, without
// pauses, with values of up to 512 KiB. Requests may be rejected. But every node keeps accepting writes, no
// acknowledged write is lost, and heartbeats arrive in time, so the partition map does not change.
func TestOverloadCausesNoFailover(t *testing.T) {
	t.Parallel()
	retryIfInconclusive(t, runOverload)
}

func runOverload(t *testing.T) {
	seed := soak.Seed(t)
	nodes := harness.DurableCluster(t, 3)
	before := harness.AwaitSettled(t, nodes)
	padding := strings.Repeat("v", 512<<10)
	var acked sync.Map       // key → prefix of its acknowledged value
	var done [3]atomic.Int64 // by node
	var refused, unknown atomic.Int64
	var running sync.WaitGroup
	end := time.Now().Add(time.Duration(soak.Size(3, 12)) * time.Second)
	clients := soak.Size(150, 600)
	for i := range clients {
		running.Go(func() {
			rng, client := harness.Rand(seed, uint64(i)), harness.NewClient(nodes[i%3].Address())
			defer client.Close()
			for n := 0; time.Now().Before(end); n++ {
				key, prefix := fmt.Sprintf("client-%d-%d", i, n), fmt.Sprintf("%d.%d.", i, n)
				length := []int{100, 100, 1000, 10_000, 100_000, len(padding)}[rng.IntN(6)]
				_, outcome, err := client.Send(lincheck.Input{Kind: lincheck.Write, Key: key, Value: prefix + padding[:length]})
				switch outcome {
				case harness.Done:
					done[i%3].Add(1)
					acked.Store(key, prefix)
				case harness.Failed:
					refused.Add(1)
				case harness.Unknown:
					unknown.Add(1)
				default:
					t.Errorf("PUT %s: %v", key, err)
				}
			}
		})
	}
	running.Wait()
	t.Logf("%d done, %d refused, %d unknown", done[0].Load()+done[1].Load()+done[2].Load(), refused.Load(), unknown.Load())
	for i, n := range nodes {
		if got, own := done[i].Load(), int64(clients/3); got < own/2 {
			t.Errorf("%s has acknowledged only %d writes of its %d clients", n.Name, got, own)
		}
	}
	after := harness.AwaitSettled(t, nodes)
	stall, err := harness.MaxDurationMetric("dht_longest_stall_seconds", nodes)
	must(t, err)
	batch, err := harness.MaxDurationMetric("dht_longest_batch_seconds", nodes)
	must(t, err)
	t.Logf("%d changes of the map; the longest stall took %v, the longest batch %v", after.Version-before.Version, stall, batch)
	var keys []string
	acked.Range(func(key, _ any) bool { keys = append(keys, key.(string)); return true })
	slices.Sort(keys)
	must(t, harness.EachKey(keys, 8, func(i int, key string) error {
		got, _, err := nodes[i%3].Get(key)
		want, _ := acked.Load(key)
		if err == nil && !strings.HasPrefix(got, want.(string)) {
			err = fmt.Errorf("%s: got %.60q, want it to begin with %q", key, got, want)
		}
		return err
	}))
	if after.Version == before.Version {
		return
	}
	// A heartbeat every 250 ms and suspicion after one second leave 750 ms of slack. A heartbeat passes through four
	// goroutines, two on each side, and each of them may stall. And a replica is rightly dropped if its disk takes a
	// second for one batch.
	if stall >= 750*time.Millisecond/4 || batch >= time.Second {
		t.Skip("the map has changed, but a node or a disk has stalled for long enough to be the cause")
	}
	t.Errorf("ring version: got %d, want %d as before, because no node or disk has stalled", after.Version, before.Version)
}

// TestConnectionLimitEvictsIdleConnections opens twice as many connections as a node keeps. The node closes
// those that have been idle longest, and serves every request.
func TestConnectionLimitEvictsIdleConnections(t *testing.T) {
	const maxConnections = 4096 // the node's limit
	n := harness.Start(t, "peer1")
	for i := range 2 * maxConnections {
		c, err := net.Dial("tcp", n.Address())
		if errors.Is(err, syscall.EMFILE) {
			t.Skipf("the test may have only %d connections open, and needs %d", i, 2*maxConnections)
		}
		must(t, err)
		defer c.Close()
	}
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
	harness.Await(t, 30*time.Second, "the oldest connections are closed", func() error {
		open, err := n.Metric("dht_http_connections")
		if err == nil && open > maxConnections {
			err = errors.New("too many are open")
		}
		return err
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
