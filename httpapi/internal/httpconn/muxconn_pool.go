package httpconn

import (
	"sync"

	"pipelinedht/httpapi/frame"
)

// maxIdleWorkers is the number of workers kept for reuse. A new worker has to grow its stack, which costs as much as a
// GET.
const maxIdleWorkers = frame.MaxInFlight

// workerPool provides the workers for all multiplexed connections, and limits their concurrent requests. A request
// holds a slot until its response is written, and buffers at most one small value, like an ordinary connection. If no
// slot is free, the request is declined and the client retries over plain HTTP, so a full pool locks nobody out.
type workerPool struct {
	mu        sync.Mutex
	freeSlots int
	idle      []*worker
	conns     int // open multiplexed connections; idle workers exit when this reaches 0
}

func (p *workerPool) attach() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns++
}

func (p *workerPool) detach() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns--
	if p.conns > 0 {
		return
	}

	for _, w := range p.idle {
		close(w.requests)
	}
	p.idle = nil
}

// take acquires a slot and returns a worker, or returns nil if no slot is free.
func (p *workerPool) take() *worker {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.freeSlots == 0 {
		return nil
	}
	p.freeSlots--

	last := len(p.idle) - 1
	if last < 0 {
		return newWorker(p)
	}
	w := p.idle[last]
	p.idle[last] = nil
	p.idle = p.idle[:last]
	return w
}

// keep returns w to the idle list. It returns false if w is not needed and should exit.
func (p *workerPool) keep(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns == 0 || len(p.idle) == maxIdleWorkers {
		return false
	}
	p.idle = append(p.idle, w)
	return true
}

func (p *workerPool) release(slots int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeSlots += slots
}
