//go:build e2e

package http_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// TestWatchResumesOnAnotherNode mirrors the cluster's keys using only a watch, while clients write and the watch's node
// is killed. A join, a restart and a leave follow. In the end the mirror must match the cluster.
func TestWatchResumesOnAnotherNode(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	harness.Load(t, harness.NumberedPairs("key", 500), nodes...)
	mirror := harness.NewMirror("key")
	clients.StartWatch(t, mirror, nodes[2], nodes[0], nodes[1])
	harness.Await(t, time.Minute, "the mirror has all keys", func() error { return mirror.Compare(nodes[0].Client) })

	awaitEvents := func(what string, more int) {
		t.Helper()
		from, _, _ := mirror.Received()
		harness.Await(t, time.Minute, what, func() error {
			if now, _, _ := mirror.Received(); now < from+more {
				return fmt.Errorf("%d events, want %d", now-from, more)
			}
			return nil
		})
	}

	var stopped atomic.Bool
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := w; !stopped.Load(); i += 4 {
				time.Sleep(5 * time.Millisecond) // or the writers take all CPU while the test waits
				key := fmt.Sprintf("key-%04d", i%700)
				if i%5 == 0 {
					_ = nodes[i%2].Delete(key) // failures are harmless here
				} else {
					_ = nodes[i%2].Put(key, fmt.Sprint("new ", i))
				}
			}
		})
	}
	t.Cleanup(func() { stopped.Store(true); writers.Wait() })

	awaitEvents("changes arrive", 100)
	nodes[2].Kill()
	awaitEvents("changes arrive through another node", 200)
	// Check this now, because partitions that move may be resent.
	if _, resets, _ := mirror.Received(); resets > 0 {
		t.Errorf("%d partitions were sent again after a moment", resets)
	}

	fourth := harness.StartDurable(t, "peer4", "--retire-on-leave=false")
	must(t, fourth.Join(nodes[0].Contact()))
	nodes[2].Restart()
	harness.AwaitSettled(t, append(slices.Clone(nodes), fourth))
	must(t, fourth.Leave())

	stopped.Store(true)
	writers.Wait()
	harness.Await(t, time.Minute, "the mirror equals the table", func() error { return mirror.Compare(nodes[0].Client) })
	_, _, wrong := mirror.Received()
	for _, text := range wrong {
		t.Error(text)
	}
}
