package host

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func addTo(key string, by int64) partition.Op {
	return partition.Op{Kind: partition.OpAdd, Key: []byte(key), Add: partition.Add{By: by}}
}

//test:race
func TestAddCountsEveryConcurrentIncrement(t *testing.T) {
	t.Run("on disk", func(t *testing.T) { testAdds(t, threeNodes) })
	t.Run("in memory", func(t *testing.T) { testAdds(t, threeNodesInMemory) })
}

func testAdds(t *testing.T, start func(testing.TB) *world) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t)
		defer w.close()

		const workers, adds = 20, 30
		sums := make(chan int64, workers*adds*2)
		var running sync.WaitGroup
		for i := range workers {
			running.Go(func() {
				through := id(1 + i%3)
				for range adds {
					sums <- w.write(through, addTo("hits", 1)).Sum
					q := &partition.Request{Op: addTo("hits", 1)}
					w.batch(through, q)
					sums <- q.Outcome.Sum
				}
			})
		}
		running.Wait()
		close(sums)

		seen := make(map[int64]bool)
		for sum := range sums {
			seen[sum] = true
		}
		if len(seen) != cap(sums) || !seen[1] || !seen[int64(cap(sums))] {
			t.Errorf("%d adds of 1 had %d different sums, want each number up to that", cap(sums), len(seen))
		}
	})
}

// A rate limiter counts requests in a fixed window, which must not move with each request.
func TestAddDoesNotRenewTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		add := addTo("limit", 1)
		add.TTL = time.Minute
		for want := int64(1); want <= 3; want++ {
			if out := w.write(id(want), add); out.Sum != want {
				t.Errorf("add %d in the window: got %+v", want, out)
			}
			time.Sleep(19 * time.Second)
		}
		time.Sleep(4 * time.Second)
		if out := w.write(1, add); out.Sum != 1 || out.Existed {
			t.Errorf("after the window: got %+v, want 1", out)
		}
	})
}

func TestAddRejectsNonNumericValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for _, text := range []string{"five", strings.Repeat("1", 1000), strings.Repeat("1", 1<<20)} {
			w.put(1, "text", string(partition.Content{Bytes: []byte(text)}.Value()))
			if out := w.write(2, addTo("text", 1)); !out.Failed || !out.NoNumber {
				t.Errorf("to a text of %d bytes: got %+v, want that it is no number", len(text), out)
			}
		}
	})
}
