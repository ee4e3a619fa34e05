package httpconn

import (
	"errors"
	"io"
	"net/http"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/partition/txn"
)

// muxConn serves a multiplexed connection, which carries concurrent requests in the format of package frame.
//
// The connection's goroutine reads requests and passes each to a worker. A second goroutine sends all finished
// responses together, to save system calls. For eviction and shutdown, the connection counts as active while any
// response is outstanding, and as idle otherwise.
type muxConn struct {
	conn    *clientConn
	arrival txn.Arrival
	address string // the client's address

	inFlight chan struct{}  // semaphore that a request holds until its response is written
	ready    chan struct{}  // wakes writeLoop
	handlers sync.WaitGroup // counts the running handlers

	mu               sync.Mutex
	running          map[uint64]*worker // keyed by request ID
	lastID           uint64             // ID of the last request that was accepted
	pendingResponses int                // accepted requests whose response has not been written
	goingAway        bool               // a GoAway frame is queued or sent, so no more requests are accepted
	out              responseBatch
}

// responseBatch holds frames that are waiting to be written.
type responseBatch struct {
	frames   *[]byte // from frameBuffers; nil if the batch is empty
	count    int
	executed int // number of responses that hold a workerPool slot
}

// frameBuffers lets busy connections reuse large buffers without idle connections retaining them.
var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// maxFrameBuffer is the capacity of the largest buffer that is pooled. It fits frame.MaxInFlight typical responses.
const maxFrameBuffer = 2 << 20

func (a *responseBatch) append(kind frame.Kind, id uint64, head, body []byte) {
	if a.frames == nil {
		a.frames = frameBuffers.Get().(*[]byte)
	}
	*a.frames = frame.Append(*a.frames, kind, id, head, body)
}

func (a *responseBatch) recycle() {
	if cap(*a.frames) <= maxFrameBuffer {
		*a.frames = (*a.frames)[:0]
		frameBuffers.Put(a.frames)
	}
}

// serveIfMultiplexed serves the connection until it closes, if it starts with frame.Preface. A preface that follows an
// HTTP request is not recognized, because it could have been smuggled through a proxy.
func (c *clientConn) serveIfMultiplexed() {
	if c.hasHadRequest || string(c.rest) != frame.Preface {
		return
	}
	c.rest = nil
	c.eof = true
	c.setState(http.StateActive)
	if c.isDismissed() {
		return
	}
	c.isMultiplexed = true

	_ = c.SetWriteDeadline(time.Now().Add(QuantumTimeout))
	_, err := io.WriteString(c, frame.Preface)
	if err != nil {
		return
	}

	s := &muxConn{
		conn:     c,
		arrival:  txn.ArrivalOf(c.server.cfg.WithArrival(c.connected)),
		address:  c.RemoteAddr().String(),
		inFlight: make(chan struct{}, frame.MaxInFlight),
		ready:    make(chan struct{}, 1),
		running:  make(map[uint64]*worker),
	}
	s.serve()
}

// serve returns when the connection has ended, and none of its handlers is running.
func (s *muxConn) serve() {
	workers := s.conn.server.workers
	workers.attach()
	defer workers.detach()

	s.written(0)
	var writer sync.WaitGroup
	writer.Go(s.writeLoop)
	err := s.readLoop()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.conn.dismissIf(http.StateIdle)
	}

	s.conn.markDisconnected() // cancels the requests
	s.handlers.Wait()
	close(s.ready)
	writer.Wait()
}

func (s *muxConn) readLoop() error {
	in := frame.NewReader(s.conn.Conn)
	var previous uint64
	for {
		f, err := in.Next()
		switch {
		case err != nil:
			return err
		case f.Kind == frame.Cancel:
			s.cancel(f.ID)
		case f.Kind == frame.Request && f.ID > previous:
			previous = f.ID
			s.begin(f)
		default:
			return frame.ErrMalformed
		}
	}
}

// begin starts a request. If the connection is shutting down, begin drops the request, and the GoAway frame tells the
// client that it was not executed.
func (s *muxConn) begin(request frame.Frame) {
	s.inFlight <- struct{}{}
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pendingResponses == 0 && !s.goingAway {
		s.conn.setState(http.StateActive)
		_ = s.conn.SetReadDeadline(time.Time{})
	}
	if s.goingAway || s.conn.isDismissed() {
		<-s.inFlight
		return
	}
	s.lastID = request.ID
	s.pendingResponses++

	w := s.conn.server.workers.take()
	if w == nil {
		s.respondLocked(frame.Declined, request.ID, nil, nil)
		return
	}
	s.running[request.ID] = w
	s.handlers.Add(1)
	w.start(s, request)
}

func (s *muxConn) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.running[id]
	if w != nil {
		w.disconnect()
	}
}

// finish queues a worker's response. isLast means that the handler set "Connection: close".
func (s *muxConn) finish(kind frame.Kind, id uint64, head, body []byte, isLast bool) {
	defer s.handlers.Done()
	s.mu.Lock()
	defer s.mu.Unlock()

	// Send GoAway before the response, so that the client does not retry the request on this connection.
	if isLast && !s.goingAway {
		s.goingAway = true
		s.out.append(frame.GoAway, s.lastID, nil, nil)
	}

	delete(s.running, id)
	s.out.executed++
	s.respondLocked(kind, id, head, body)
}

func (s *muxConn) respondLocked(kind frame.Kind, id uint64, head, body []byte) {
	s.out.append(kind, id, head, body)
	s.out.count++
	if s.out.count == 1 {
		s.ready <- struct{}{} // never blocks: writeLoop receives from ready before it empties s.out
	}
}

// writeLoop sends the queued responses. It keeps running after a write error, to release their buffers and worker
// slots.
func (s *muxConn) writeLoop() {
	for range s.ready {
		runtime.Gosched() // let runnable workers add their responses to this write
		s.mu.Lock()
		out := s.out
		s.out = responseBatch{}
		s.mu.Unlock()

		s.write(*out.frames)
		out.recycle()
		s.conn.server.workers.release(out.executed)
		s.written(out.count)
	}
}

func (s *muxConn) write(frames []byte) {
	for quantum := range slices.Chunk(frames, QuantumBytes) {
		_ = s.conn.SetWriteDeadline(time.Now().Add(ResponseTimeout))
		_, err := s.conn.Write(quantum)
		if err != nil {
			s.abort()
			return
		}
	}
}

// abort breaks the connection, which leaves the outcome of all unanswered requests unknown.
func (s *muxConn) abort() {
	_ = socketOf(s.conn.Conn).Close()
	s.conn.markDisconnected()
}

// written records that count responses have been written, and sets a read deadline if none remain outstanding.
func (s *muxConn) written(count int) {
	for range count {
		<-s.inFlight
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingResponses -= count
	switch {
	case s.pendingResponses > 0:
	case s.goingAway:
		// Let the client close first. If the server closed now, a request in transit would trigger a TCP reset, which
		// can discard responses that the client has not read.
		_ = s.conn.SetReadDeadline(time.Now().Add(dismissalTimeout))
	default:
		s.conn.setState(http.StateIdle)
		_ = s.conn.SetReadDeadline(time.Now().Add(idleTimeout))
	}
}
