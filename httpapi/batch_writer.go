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

// batchAnswers sends the answers of a batch. The answers to a short batch are sent together at its end.
// Otherwise a goroutine sends them. Only the goroutine that carries out the batch calls the other methods.
type batchAnswers struct {
	w       http.ResponseWriter
	control *http.ResponseController
	out     *bufio.Writer  // where answers are written; in front of Write
	memory  kv.Reservation // for what waits
	sent    chan struct{}  // closed when the goroutine has ended; nil if none was started
	whole   bool           // what is written next is the whole answer

	mu      sync.Mutex
	changed sync.Cond
	waiting []byte
	sending int  // bytes that the client is reading
	passing bool // see pass
	closed  bool
	err     error // of the connection
}

func newBatchAnswers(service *kv.Service, w http.ResponseWriter) *batchAnswers {
	a := &batchAnswers{memory: service.NewReservation(), w: w, control: http.NewResponseController(w)}
	a.changed.L = &a.mu
	a.out = bufio.NewWriterSize(a, listingBuffer)
	return a
}

// send sends what waits, until close.
func (a *batchAnswers) send() {
	defer close(a.sent)
	for {
		a.mu.Lock()
		for len(a.waiting) == 0 && !a.closed {
			a.changed.Wait()
		}
		text := a.waiting
		a.waiting, a.sending = nil, len(text)
		a.mu.Unlock()
		if len(text) == 0 {
			return
		}
		var err error
		for piece := range slices.Chunk(text, pieceBytes) {
			a.extend()
			if _, err = a.w.Write(piece); err != nil {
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

// extend sets a new deadline for the client to read the next piece, or to send more before it reads.
func (a *batchAnswers) extend() {
	a.mu.Lock()
	defer a.mu.Unlock()
	timeout := answerTimeout
	if a.passing || a.closed && a.memory.Bytes() > 0 {
		timeout = pieceTimeout
	}
	_ = a.control.SetWriteDeadline(time.Now().Add(timeout))
}

// Write implements io.Writer, for out.
func (a *batchAnswers) Write(text []byte) (int, error) {
	if a.whole {
		a.w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		return a.w.Write(text)
	}
	if a.sent == nil {
		a.sent = make(chan struct{})
		go a.send()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.passing && a.err == nil && len(a.waiting)+a.sending > kv.SmallValue {
		a.changed.Wait()
	}
	if a.err != nil {
		return 0, a.err
	}
	a.waiting = append(a.waiting, text...)
	a.changed.Broadcast()
	return len(text), nil
}

// reserve takes the memory for the next answers.
func (a *batchAnswers) reserve(ctx context.Context) error {
	a.extend()
	a.mu.Lock()
	size, err := len(a.waiting)+a.sending, a.err
	a.mu.Unlock()
	if size > maxAnswers {
		return faultf(http.StatusRequestEntityTooLarge,
			"%d MiB of results are unread: read them while you send, or ask only for failures with Prefer: return=minimal", maxAnswers>>20)
	}
	for err == nil && size > kv.SmallValue+a.memory.Bytes() {
		err = a.memory.Grow(ctx, answersStep)
	}
	return err
}

// waits reports whether the waiting answers use memory of Limits.LargeBytes.
func (a *batchAnswers) waits() bool { return a.memory.Bytes() > 0 }

// pass calls write for an answer of any size. Meanwhile Write waits for the client to read, so that the
// answer does not pile up in memory.
func (a *batchAnswers) pass(write func()) {
	set := func(passing bool) {
		_ = a.out.Flush()
		a.mu.Lock()
		a.passing = passing
		a.mu.Unlock()
		a.extend()
	}
	set(true)
	write()
	set(false)
}

// close sends the rest, and returns when the client has read it.
func (a *batchAnswers) close() {
	if a.whole = a.sent == nil; a.whole {
		a.extend()
		_ = a.out.Flush()
		return
	}
	_ = a.out.Flush()
	a.mu.Lock()
	a.closed = true
	a.changed.Broadcast()
	a.mu.Unlock()
	a.extend()
	<-a.sent
	a.memory.Release()
}
