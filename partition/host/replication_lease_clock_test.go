package host

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// A virtual machine is paused while the others continue without it. Only its raw wall clock shows the pause. It must
// not serve stale values when it resumes.
func TestClockStallCausesNoStaleRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var stopped, behind atomic.Int64 // when node 1's clock stopped, and how much time it has lost before
		clock := func() time.Duration {
			if since := stopped.Load(); since != 0 {
				return time.Duration(since)
			}
			return time.Since(start) + time.Hour - time.Duration(behind.Load())
		}

		w := &world{t: t, shared: newSharedMap(shape{partitions: 16, replicas: 3, nodes: 3}), net: newNetwork(7), nodes: make(map[id]*node)}
		defer w.close()
		w.edit = func(c *Config) {
			if c.Self == 1 {
				c.MonotonicClock = clock
				// The node distrusts its raw wall clock, so its trusted one follows the stalled monotonic clock.
				c.TrustedWallClock = func() time.Time { return start.Add(clock() - time.Hour) }
				c.RawWallClock = func() time.Time {
					if stopped.Load() != 0 {
						return start.Add(clock() - time.Hour)
					}
					return time.Now()
				}
			}
		}

		for _, id := range []id{1, 2, 3} {
			w.start(id, newDiskInMemory(), 1)
		}
		w.shared.place(spread(1, 2, 3))
		w.waitUntilPlaced(10 * time.Second)

		key := ""
		for i := 0; key == ""; i++ {
			if k := fmt.Sprint(i); w.shared.latest().Rows[partition.Of([]byte(k), 16)].Primary == 1 {
				key = k
			}
		}
		w.put(2, key, "old")
		w.expect(1, key, "old")

		stopped.Store(int64(clock()))
		w.isolate(1, true)
		time.Sleep(5 * time.Second)
		w.put(2, key, "new")
		behind.Store(int64(time.Since(start) + time.Hour - clock()))
		stopped.Store(0)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if res, err := w.node(1).Get(ctx, []byte(key), 100); err == nil {
			t.Errorf("a primary that was paused for 5 s serves %q", res.Record.Value)
		}
		w.isolate(1, false)
		w.expect(1, key, "new")
	})
}

// After a pause of the machine, a read may come before the next tick or message.
func TestClockStallIsDetectedByFirstRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64 // time that only the raw wall clock has counted
		w := twoNodes(t, func(c *Config) {
			c.RawWallClock = func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }
		})
		defer w.close()
		w.isolate(1, true)
		synctest.Wait()
		paused.Store(int64(5 * time.Second))
		q := &rpc.Read{Key: []byte("k"), MaxBytes: 100}
		wantOnly(t, w.node(1).Execute(rpc.NewCaller(t.Context()), q), partition.ErrUnavailable)
		q.Result.Close()
	})
}
