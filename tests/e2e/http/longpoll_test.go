//go:build e2e

package http_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// Clients long-poll keys through two nodes while a fourth node joins and the third is killed. A restart and a leave
// follow. Each client must get exactly the change that it waits for.
func TestLongPollSurvivesFailoverJoinAndLeave(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "32")
	more := harness.StartDurable(t, "peer4", "--retire-on-leave=false")
	harness.AwaitSettled(t, nodes)

	const keys = 30 // so that each node is primary for some
	var waiting sync.WaitGroup
	results := make([]string, keys)
	for i := range results {
		waiting.Go(func() {
			resp, err := nodes[i%2].Do("GET", fmt.Sprint("/db/", i), nil, "Prefer", "wait=30, handling=strict")
			results[i] = fmt.Sprint(resp.Body, err)
		})
	}

	harness.Await(t, time.Minute, "all clients wait", func() error {
		sum := 0.0
		for _, n := range nodes[:2] {
			count, err := n.Metric("dht_http_waiting")
			if err != nil {
				return err
			}
			sum += count
		}
		if sum != keys {
			return fmt.Errorf("%v wait", sum)
		}
		return nil
	})

	must(t, more.Join(nodes[0].Contact()))
	nodes[2].Kill()
	nodes[2].Restart()
	must(t, more.Leave())

	err := harness.EachKey(make([]string, keys), keys, func(i int, _ string) error { return nodes[i%2].Put(fmt.Sprint(i), fmt.Sprint("value ", i)) })
	must(t, err)
	waiting.Wait()
	for i, got := range results {
		if want := fmt.Sprintf("value %d<nil>", i); got != want {
			t.Errorf("key %d: got %q, want %q", i, got, want)
		}
	}
}
