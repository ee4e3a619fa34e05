package tests

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestWatchResumesOnAnotherNode keeps a copy of the table by feeds alone, while clients write and the node of
// the feed is killed. In the long form of the test a node also joins and leaves, and the killed one comes
// back. In the end the copy must be equal to the table.
func TestWatchResumesOnAnotherNode(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3)
	harness.Load(t, harness.Numbered("key", 500), nodes...)
	f := harness.NewMirror("key")
	startWatch(t, f, nodes[2], nodes[0], nodes[1])
	harness.Await(t, time.Minute, "the copy has all keys", func() error { return f.Compare(nodes[0].Client) })
	awaitEvents := func(what string, more int) {
		t.Helper()
		from, _, _ := f.Received()
		harness.Await(t, time.Minute, what, func() error {
			if now, _, _ := f.Received(); now < from+more {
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
				key := fmt.Sprintf("key-%04d", i%700)
				if i%5 == 0 {
					_ = nodes[i%2].Delete(key) // an error does not matter
				} else {
					_ = nodes[i%2].Put(key, fmt.Sprint("new ", i))
				}
			}
		})
	}
	t.Cleanup(func() { stopped.Store(true); writers.Wait() })
	awaitEvents("changes are told", 100)
	nodes[2].Kill()
	awaitEvents("changes are told through another node", 200)
	checkNoResets := func() {
		if _, resets, _ := f.Received(); resets > 0 {
			t.Errorf("%d partitions were sent again after a moment", resets)
		}
	}
	if testing.Short() {
		defer checkNoResets()
	} else {
		checkNoResets() // Partitions that move may be sent again.
		fourth := harness.Start(t, "peer4")
		must(t, fourth.Join(nodes[0].Contact()))
		nodes[2].Restart()
		harness.AwaitSettled(t, append(slices.Clone(nodes), fourth))
		must(t, fourth.Leave())
	}
	stopped.Store(true)
	writers.Wait()
	harness.Await(t, time.Minute, "the copy is what a reader sees", func() error { return f.Compare(nodes[0].Client) })
	_, _, wrong := f.Received()
	for _, text := range wrong {
		t.Error(text)
	}
}

// startWatch keeps a copy up to date in the background until the test ends. When a feed breaks, it goes on at the
// next node.
func startWatch(t *testing.T, f *harness.Mirror, nodes ...*harness.Node) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		for i := 0; ctx.Err() == nil; i++ {
			_ = f.Follow(ctx, nodes[i%len(nodes)].Client) // it breaks when the node is killed
		}
	}()
}

// TestLongBrowserWatchRetriesAfterQuorumLoss opens a page while most nodes are down, so the node answers
// that it has no feed now. The browser must not give up.
func TestLongBrowserWatchRetriesAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3)
	harness.AwaitSettled(t, nodes)
	must(t, nodes[0].Put("config/colour", "red"))
	nodes[1].Kill()
	nodes[2].Kill()
	var front balancer
	front.node.Store(nodes[0])
	address := httptest.NewServer(&front)
	t.Cleanup(address.Close)
	openPage(t, address.URL+"/page")
	front.await(t, `"status":503`)
	nodes[1].Restart()
	nodes[2].Restart()
	front.await(t, `"value":"red"`)
}
