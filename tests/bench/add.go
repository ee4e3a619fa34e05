package main

import (
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// counterClients is the number of clients that increment one counter concurrently.
const counterClients = 20

// measureAdd compares the atomic add with its alternative, a compare-and-swap loop of GET and conditional PUT.
func measureAdd(b *bench) {
	for _, storage := range []string{"in memory", "fsynced"} {
		start := harness.Cluster
		if storage == "fsynced" {
			start = harness.DurableCluster
		}
		nodes := start(b, 3, b.nodeFlags()...)
		harness.AwaitSettled(b, nodes)
		var adds, loops, ratios []float64
		for range b.rounds {
			add, loop := b.incrementRate(nodes, "/db/added", incrementByAdd), b.incrementRate(nodes, "/db/changed", incrementByCAS)
			adds, loops, ratios = append(adds, add), append(loops, loop), append(ratios, add/loop)
		}
		b.printf("\n%d clients increment one counter, three replicas, %s\n", counterClients, storage)
		b.printf("%-24s %8.0f /s\n%-24s %8.0f /s %6.1f times as fast\n", "GET and PUT with If-Match", median(loops), "POST ?add=1", median(adds), median(ratios))
	}
}

// incrementRate returns the increments per second of a contended counter. It fails if an increment is lost.
func (b *bench) incrementRate(nodes []*harness.Node, path string, increment func(c *harness.Client, path string) error) float64 {
	b.Helper()
	number := func() int {
		resp, err := nodes[0].Do("GET", path, nil)
		b.must(err)
		n, _ := strconv.Atoi(resp.Body) // 0 if the key does not exist yet
		return n
	}

	before := number()
	deadline := time.Now().Add(b.roundTime)
	var done atomic.Int64
	var wg sync.WaitGroup
	for i := range counterClients {
		wg.Go(func() {
			for time.Now().Before(deadline) {
				b.must(increment(nodes[i%len(nodes)].Client, path))
				done.Add(1)
			}
		})
	}
	wg.Wait()

	if after := number(); after != before+int(done.Load()) {
		b.Fatalf("%s: %d increments from %d led to %d", path, done.Load(), before, after)
	}
	return float64(done.Load()) / b.roundTime.Seconds()
}

func incrementByAdd(c *harness.Client, path string) error {
	_, err := c.Do("POST", path+"?add=1", nil)
	return err
}

func incrementByCAS(c *harness.Client, path string) error {
	for {
		resp, err := c.Do("GET", path, nil)
		if err != nil {
			return err
		}

		condition := []string{"If-None-Match", "*"}
		if tag := resp.Header.Get("ETag"); tag != "" {
			condition = []string{"If-Match", tag}
		}
		n, _ := strconv.Atoi(resp.Body) // 0 if the key does not exist yet
		_, err = c.Do("PUT", path, strconv.AppendInt(nil, int64(n+1), 10), condition...)
		var statusErr *harness.StatusError
		if !errors.As(err, &statusErr) || statusErr.Status != http.StatusPreconditionFailed {
			return err
		}
	}
}
