package simulation

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

// These tests put the budgets under loads whose values do not fit, and check that calls slow down only while the shortage
// lasts. At full size the nodes have the limits of 256 MiB. Otherwise the values and the budgets are scaled down.

// startApart starts a, b and c with the given size of the budgets for batches and replies; 0 means that of 256 MiB. It stores
// count values of the given size, a third at each node, and returns their keys and a batch that gets them.
func (c *cluster) startApart(budgets, count, size int) (keys []string, gets string) {
	dir := memoryDir(c.t)
	onDisk := func(cfg *Config) {
		cfg.DataDir, cfg.Replicas, cfg.Limits.LargeBytes = dir+"/"+cfg.Name, 1, smallNodeLargeBytes
	}
	c.start("a", onDisk, withBudgets(cmp.Or(budgets, smallNodePeerBytes/4))) // Memory applies only after a join
	for _, name := range []string{"b", "c"} {
		c.start(name, onDisk, withBudgets(budgets)).Memory().Peers = smallNodePeerBytes
		c.join(name, "a")
	}
	time.Sleep(10 * time.Second) // partitions move

	for i := range count {
		key := c.keyAt(abc[i%len(abc)], fmt.Sprint("value/", i, "/"))
		c.send("b", "PUT", "/db/"+key, strings.Repeat("v", size))
		keys = append(keys, key)
		gets += getLine(key) + "\n"
	}
	return keys, gets
}

// separateNodes gives the nodes a round trip, during which each of their connections carries window bytes.
func (c *cluster) separateNodes(roundTrip time.Duration, window int) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.net.window = window
	c.net.transit = func(r route, _ *rand.Rand) time.Duration {
		if r.isClient() {
			return 0
		}
		return roundTrip / 2
	}
}

// timedCalls records how concurrent calls end.
type timedCalls struct {
	sync.WaitGroup
	mu            sync.Mutex
	count, failed int
	slowest       time.Duration
}

func (calls *timedCalls) run(call func() (hasSucceeded bool)) {
	start := time.Now()
	hasSucceeded := call()

	calls.mu.Lock()
	defer calls.mu.Unlock()
	calls.count++
	calls.slowest = max(calls.slowest, time.Since(start))
	if !hasSucceeded {
		calls.failed++
	}
}

func (calls *timedCalls) startBatch(c *cluster, lines string) {
	calls.Go(func() {
		calls.run(func() bool {
			resp, err := c.client("b").Do("POST", "/db", []byte(lines), ndjsonHeaders...)
			return err == nil && strings.Count(resp.Body, `{"status":200`) == strings.Count(lines, "\n")
		})
	})
}

func (calls *timedCalls) expectSuccessWithin(t *testing.T, limit time.Duration) {
	t.Helper()
	calls.Wait()
	note(t, "%d of %d calls failed, and the slowest took %v", calls.failed, calls.count, calls.slowest)
	if calls.failed > 0 || calls.slowest > limit {
		t.Errorf("want only successes, within %v of simulated time", limit)
	}
}

// A value that grows while its batch waits for memory must not make the batch read its values one by one. The batch would
// keep its memory so long that the queue would never drain.
func TestOpenLoopOfBatchesRecoversFromBurstWhileValuesGrow(t *testing.T) {
	runSim(t, func(c *cluster) {
		const roundTrip, batchesPerSecond = 70 * time.Millisecond, 60
		count, size := soak.Size(40, 100), soak.Size(3000, 12_000)
		keys, gets := c.startApart(soak.Size(2<<20, 0), count, size)
		c.separateNodes(roundTrip, 4<<20)

		var puts sync.WaitGroup
		written := 0
		arrive := func(calls *timedCalls, seconds int) {
			for range seconds * batchesPerSecond {
				written++
				path, value := "/db/"+keys[written%count], strings.Repeat("v", size+written/count+1)
				puts.Go(func() { c.client("a").Do("PUT", path, []byte(value)) })
				calls.startBatch(c, gets)
				time.Sleep(time.Second / batchesPerSecond)
			}
		}

		var during, after timedCalls
		for range 100 {
			during.startBatch(c, gets)
		}
		arrive(&during, soak.Size(2, 5))
		arrive(&after, soak.Size(1, 3))

		puts.Wait()
		during.expectSuccessWithin(t, 2*time.Second)
		after.expectSuccessWithin(t, 4*roundTrip)
	})
}

func TestGetDoesNotWaitBehindLargeRepliesToTransactions(t *testing.T) {
	runSim(t, func(c *cluster) {
		const roundTrip = 10 * time.Millisecond
		c.startApart(0, 0, 0)
		small, large := c.keyAt("c", "small"), []string{c.keyAt("c", "first"), c.keyAt("c", "second")}
		c.send("b", "PUT", "/db/"+small, strings.Repeat("s", 8000))
		for _, key := range large {
			c.send("b", "PUT", "/db/"+key, strings.Repeat("l", 450_000))
		}
		c.separateNodes(roundTrip, 64<<10) // about 100 Mbit/s

		var transactions, gets timedCalls
		end := time.Now().Add(soak.Size(time.Second, 10*time.Second))
		for range 32 {
			transactions.Go(func() {
				for time.Now().Before(end) {
					transactions.run(func() bool {
						resp, _ := c.atomic("b", []string{getLine(large[0]), getLine(large[1])})
						return resp.Status == http.StatusOK
					})
				}
			})
		}
		for time.Now().Before(end) {
			time.Sleep(100 * time.Millisecond)
			gets.run(func() bool { return len(c.send("b", "GET", "/db/"+small, "").Body) == 8000 })
		}

		gets.expectSuccessWithin(t, 2*roundTrip)
		transactions.expectSuccessWithin(t, 5*time.Second)
	})
}

func TestBurstOfBatchesWithGetsAndWriteTakesFewRoundTrips(t *testing.T) {
	runSim(t, func(c *cluster) {
		const roundTrip = 200 * time.Millisecond
		_, gets := c.startApart(0, 80, 6000)
		c.separateNodes(roundTrip, 2<<20)

		var batches timedCalls
		for i := range 60 { // more than the primaries' shares for b
			batches.startBatch(c, gets+addLine(fmt.Sprint("count/", i), 1)+"\n")
		}
		batches.expectSuccessWithin(t, 8*roundTrip)
	})
}

// If one primary leaves values out, the batch must not read the other primary's values again. That would double the load on
// the other link until its primary is short of memory in turn, and the backlog would never drain.
func TestOpenLoopOfBatchesWithWriteRecoversFromBurstOnBusyLinks(t *testing.T) {
	runSim(t, func(c *cluster) {
		const roundTrip, batchesPerSecond = 10 * time.Millisecond, 38 // about 85% of each link
		c.start("b", func(cfg *Config) { cfg.Replicas = 1 })
		gets := ""
		for _, primary := range []string{"a", "c"} {
			c.start(primary, withBudgets(2<<20))
			c.join(primary, "b")
		}
		time.Sleep(10 * time.Second) // partitions move
		for i := range 14 {
			key := c.keyAt([]string{"a", "c"}[i%2], fmt.Sprint("value/", i, "/"))
			c.send("b", "PUT", "/db/"+key, strings.Repeat("v", 40_000))
			gets += getLine(key) + "\n"
		}
		c.separateNodes(roundTrip, 64<<10) // about 100 Mbit/s

		var during, after timedCalls
		started := 0
		start := func(calls *timedCalls, count int, pause time.Duration) {
			for range count {
				started++
				calls.startBatch(c, addLine(fmt.Sprint("count/", started), 1)+"\n"+gets)
				time.Sleep(pause)
			}
		}
		start(&during, 25, 0)
		start(&during, 5*batchesPerSecond, time.Second/batchesPerSecond)
		start(&after, batchesPerSecond/2, time.Second/batchesPerSecond)

		during.expectSuccessWithin(t, 2*time.Second)
		after.expectSuccessWithin(t, 10*roundTrip)
	})
}
