package simulation

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// openLoop starts the next call at each interval, whether or not the earlier ones have ended.
func (w *workload) openLoop(interval time.Duration, next func() (call func())) {
	var open atomic.Int32
	w.spawn(func() {
		for w.sleep(interval) {
			call := next()
			if open.Load() == maxOpenCalls {
				continue
			}

			open.Add(1)
			w.spawn(func() {
				defer open.Add(-1)
				call()
			})
		}
	})
}

// startLoad overwrites a few keys at rate bytes per second. It uses large values, because each request costs CPU.
func (w *workload) startLoad(r *rand.Rand, rate int) {
	value := make([]byte, 100_000)
	keys := numbered("load/", 32)

	w.openLoop(time.Duration(len(value))*time.Second/time.Duration(rate), func() func() {
		n, _ := w.pick(r)
		path := "/db/" + oneOf(r, keys...)
		return func() {
			if n != nil {
				w.c.client(n.Name()).DoContext(w.ctx, "PUT", path, value) // only the observer's calls must succeed
			}
		}
	})
}
