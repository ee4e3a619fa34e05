package transport

import (
	"context"
	"sync"
	"sync/atomic"
)

// maxIdleWorkers bounds the memory of idle stacks, to about 2 MiB.
const maxIdleWorkers = 128

// workers runs inbound requests in goroutines that it reuses. A new goroutine has to grow its stack, by copying it,
// on its way into the store. That took 4 % of the CPU time of a transaction.
type workers struct {
	ctx  context.Context // idle workers exit when it is done
	wg   *sync.WaitGroup
	jobs chan func() // unbuffered: a send succeeds only if a worker is idle
	idle atomic.Int32
}

// run calls job in an idle goroutine, or else in a new one. So a job never waits for another.
func (w *workers) run(job func()) {
	select {
	case w.jobs <- job:
	default:
		w.wg.Go(func() { w.work(job) })
	}
}

func (w *workers) work(job func()) {
	for ; job != nil; job = w.next() {
		job()
	}
}

// next waits for a job. It returns nil if the worker is not needed.
func (w *workers) next() func() {
	defer w.idle.Add(-1)
	if w.idle.Add(1) > maxIdleWorkers {
		return nil
	}
	select {
	case job := <-w.jobs:
		return job
	case <-w.ctx.Done():
		return nil
	}
}
