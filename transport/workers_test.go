package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestWorkerPoolNeverQueuesJobsAndLimitsIdleWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		w := &workers{ctx: ctx, wg: new(sync.WaitGroup), jobs: make(chan func())}
		for _, jobs := range []int32{3 * maxIdleWorkers, 5, maxIdleWorkers + 1} {
			var running atomic.Int32
			finish := make(chan struct{})
			for range jobs {
				w.run(func() { running.Add(1); <-finish })
			}
			synctest.Wait()
			if running.Load() != jobs {
				t.Errorf("%d of %d jobs are running", running.Load(), jobs)
			}
			if jobs < maxIdleWorkers && w.idle.Load() != maxIdleWorkers-jobs {
				t.Errorf("%d workers are idle beside %d jobs, want %d", w.idle.Load(), jobs, maxIdleWorkers-jobs)
			}
			close(finish)
			if synctest.Wait(); w.idle.Load() > maxIdleWorkers {
				t.Errorf("%d workers are idle after %d jobs", w.idle.Load(), jobs)
			}
		}
		stop()
		w.wg.Wait()
	})
}
