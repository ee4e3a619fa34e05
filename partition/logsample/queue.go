package logsample

import (
	"sync"
	"time"
)

const (
	// maxQueuedBytes allows about 30,000 queued lines, enough for a burst in the access log.
	maxQueuedBytes = 4 << 20
	// writePause is the delay between writes, which batches the lines of a busy log. A wakeup and a system call per
	// line would cost more than producing the line.
	writePause = 10 * time.Millisecond
	// flushTimeout bounds how long a node that stops waits for its last lines.
	flushTimeout = time.Second
)

// Queue writes lines in the background, so that a blocked log stalls nobody. When it is full, lines are dropped and
// counted. It is safe for concurrent use, and has a goroutine only while it has lines.
type Queue[Line any] struct {
	// Write is called with all queued lines (at least one) and the number of later lines that were dropped.
	Write func(lines []Line, dropped int)

	mu           sync.Mutex
	lines        []Line
	bytes        int
	dropped      int
	totalDropped int64
	drained      chan struct{} // nil unless drain runs
}

// Add queues a line of the given size. It never blocks.
func (q *Queue[Line]) Add(line Line, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= maxQueuedBytes {
		q.dropped++
		q.totalDropped++
		return
	}

	q.lines = append(q.lines, line)
	q.bytes += bytes
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.drain()
	}
}

func (q *Queue[Line]) drain() {
	q.mu.Lock()
	for len(q.lines) > 0 {
		lines := q.lines
		dropped := q.dropped
		q.lines = nil
		q.bytes = 0
		q.dropped = 0

		q.mu.Unlock()
		q.Write(lines, dropped)
		time.Sleep(writePause)
		q.mu.Lock()
	}

	close(q.drained)
	q.drained = nil
	q.mu.Unlock()
}

func (q *Queue[Line]) Dropped() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.totalDropped
}

// Flush waits until the queue is written, for at most a second.
func (q *Queue[Line]) Flush() {
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil {
		return
	}

	select {
	case <-drained:
	case <-time.After(flushTimeout):
	}
}
