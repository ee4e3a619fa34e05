package httpconn

import (
	"sync"

	"pipelinedht/httpapi/frame"
)

// maxIdleWorkers is how many workers are kept. A new one has to grow its stack, which costs as much as a GET.
const maxIdleWorkers = frame.MaxInFlight

// workerPool has the workers of all shared connections, and limits their requests. A request keeps its place until its
// answer is written, and holds at most one small value, as a connection does. One that finds no place is declined, and
// comes back on a connection of its own. So clients that fill the pool lock nobody out.
type workerPool struct {
	mu     sync.Mutex
	places int // that are free
	idle   []*worker
	conns  int // without a shared connection, no worker is kept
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

// take takes a place and returns a worker, or nil if there is no place.
func (p *workerPool) take() *worker {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.places == 0 {
		return nil
	}
	p.places--

	last := len(p.idle) - 1
	if last < 0 {
		return newWorker(p)
	}
	w := p.idle[last]
	p.idle[last] = nil
	p.idle = p.idle[:last]
	return w
}

// keep takes a worker back, and reports whether it is still needed.
func (p *workerPool) keep(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns == 0 || len(p.idle) == maxIdleWorkers {
		return false
	}
	p.idle = append(p.idle, w)
	return true
}

func (p *workerPool) release(places int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.places += places
}
