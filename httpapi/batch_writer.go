package httpapi

import (
	"bufio"
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"pipelinedht/partition/kv"
)

// batchWriter sends the answers of a batch. The answers to a short batch are sent together at its end.
// Otherwise a goroutine sends them. Only the goroutine that carries out the batch calls the other methods.
type batchWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	out     *bufio.Writer  // where answers are written; in front of Write
	memory  kv.Reservation // for what waits
	done    chan struct{}  // closed when the goroutine has ended; nil if none was started
	oneShot bool           // what is written next is the whole answer

	mu        sync.Mutex
	changed   sync.Cond
	pending   []byte
	sending   int  // bytes that the client is reading
	throttled bool // see pass
	closed    bool
	err       error // of the connection
}

func newBatchWriter(service *kv.Service, w http.ResponseWriter) *batchWriter {
	a := &batchWriter{memory: service.NewReservation(), w: w, control: http.NewResponseController(w)}
	a.changed.L = &a.mu
	a.out = bufio.NewWriterSize(a, listingBuffer)
	return a
}

// sendLoop sends what waits, until close.
func (a *batchWriter) sendLoop() {
	defer close(a.done)
	for {
		a.mu.Lock()
		for len(a.pending) == 0 && !a.closed {
			a.changed.Wait()
		}
		text := a.pending
		a.pending, a.sending = nil, len(text)
		a.mu.Unlock()
		if len(text) == 0 {
			return
		}
		var err error
		for quantum := range slices.Chunk(text, quantumBytes) {
			a.extendDeadline()
			if _, err = a.w.Write(quantum); err != nil {
				break
			}
		}
		_ = a.control.Flush() // an error comes again with the next answers
		a.mu.Lock()
		a.sending, a.err = 0, err
		a.changed.Broadcast()
		a.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// extendDeadline sets a new deadline for the client to read the next piece, or to send more before it reads.
func (a *batchWriter) extendDeadline() {
	a.mu.Lock()
	defer a.mu.Unlock()
	timeout := responseTimeout
	if a.throttled || a.closed && a.memory.Bytes() > 0 {
		timeout = quantumTimeout
	}
	_ = a.control.SetWriteDeadline(time.Now().Add(timeout))
}

// Write implements io.Writer, for out.
func (a *batchWriter) Write(text []byte) (int, error) {
	if a.oneShot {
		a.w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		return a.w.Write(text)
	}
	if a.done == nil {
		a.done = make(chan struct{})
		go a.sendLoop()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.throttled && a.err == nil && len(a.pending)+a.sending > kv.SmallValue {
		a.changed.Wait()
	}
	if a.err != nil {
		return 0, a.err
	}
	a.pending = append(a.pending, text...)
	a.changed.Broadcast()
	return len(text), nil
}

// reserve takes the memory for the next answers.
func (a *batchWriter) reserve(ctx context.Context) error {
	a.extendDeadline()
	a.mu.Lock()
	size, err := len(a.pending)+a.sending, a.err
	a.mu.Unlock()
	if size > maxPendingResults {
		return httpErrorf(http.StatusRequestEntityTooLarge,
			"%d MiB of results are unread: read them while you send, or ask only for failures with Prefer: return=minimal", maxPendingResults>>20)
	}
	for err == nil && size > kv.SmallValue+a.memory.Bytes() {
		err = a.memory.Grow(ctx, resultsStep)
	}
	return err
}

// holdsMemory reports whether the waiting answers use memory of Limits.LargeBytes.
func (a *batchWriter) holdsMemory() bool { return a.memory.Bytes() > 0 }

// throttle calls write for an answer of any size. Meanwhile Write waits for the client to read, so that the
// answer does not pile up in memory.
func (a *batchWriter) throttle(write func()) {
	set := func(throttled bool) {
		_ = a.out.Flush()
		a.mu.Lock()
		a.throttled = throttled
		a.mu.Unlock()
		a.extendDeadline()
	}
	set(true)
	write()
	set(false)
}

// close sends the rest, and returns when the client has read it.
func (a *batchWriter) close() {
	if a.oneShot = a.done == nil; a.oneShot {
		a.extendDeadline()
		_ = a.out.Flush()
		return
	}
	_ = a.out.Flush()
	a.mu.Lock()
	a.closed = true
	a.changed.Broadcast()
	a.mu.Unlock()
	a.extendDeadline()
	<-a.done
	a.memory.Release()
}
