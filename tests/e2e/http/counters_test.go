//go:build e2e

package http_test

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// A counter with a maximum admits exactly that many requests, whichever nodes the clients use.
func TestCounterEnforcesRateLimitAcrossNodes(t *testing.T) {
	t.Parallel()
	const limit, clients, each = 100, 20, 8
	nodes := harness.Cluster(t, 3, "--partitions", "32")

	var mu sync.Mutex
	var sums []int
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			for n := range each {
				resp, err := nodes[(i+n)%3].Do("POST", fmt.Sprintf("/db/limit/anna?add=1&max=%d&ttl=1h", limit), nil)
				sum, notNumber := strconv.Atoi(resp.Body)
				switch {
				case notNumber != nil, err != nil && (resp.Status != http.StatusPreconditionFailed || sum != limit):
					t.Errorf("got %d %q, %v", resp.Status, resp.Body, err)
				case err == nil:
					mu.Lock()
					sums = append(sums, sum)
					mu.Unlock()
				}
			}
		})
	}
	running.Wait()

	slices.Sort(sums)
	if len(sums) != limit || sums[0] != 1 || len(slices.Compact(sums)) != limit {
		t.Errorf("%d requests were let through, with the sums %v; want each from 1 to %d once", len(sums), sums, limit)
	}
}

// Nodes are killed while 20 clients increment a counter. It must end at the number of acknowledged increments, plus
// at most those with an unknown outcome.
func TestCounterSurvivesKills(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	harness.AwaitSettled(t, nodes)

	var done, unknown atomic.Int64
	var over atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer over.Store(true)
	for i := range 20 {
		running.Go(func() {
			for n := i; !over.Load(); n++ {
				switch _, outcome, err := nodes[n%3].Send(lincheck.Input{Kind: lincheck.Add, Key: "hits", By: 1}); outcome {
				case harness.Done:
					done.Add(1)
				case harness.Unknown:
					unknown.Add(1)
				case harness.Invalid:
					t.Error(err)
				}
			}
		})
	}

	for i := range soak.Size(2, 6) {
		before := done.Load()
		harness.Await(t, time.Minute, "clients make progress", func() error {
			if n := done.Load() - before; n < 200 {
				return fmt.Errorf("%d adds were acknowledged", n)
			}
			return nil
		})
		nodes[i%3].Kill()
		nodes[i%3].Restart()
		harness.AwaitSettled(t, nodes)
	}
	over.Store(true)
	running.Wait()

	text, _, err := nodes[0].Get("hits")
	must(t, err)
	acked := done.Load()
	if sum, err := strconv.ParseInt(text, 10, 64); err != nil || sum < acked || sum > acked+unknown.Load() {
		t.Errorf("the counter is %q after %d acknowledged adds and %d unknown outcomes", text, acked, unknown.Load())
	}
}
