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

// sharedConn serves a connection on which a client merges its concurrent requests. Package frame has the format.
//
// The connection's goroutine reads requests, and gives each to a worker (sharedconn_worker.go). Another goroutine sends
// all answers that are ready with one system call. For eviction and shutdown it is a connection like any other: active
// while it owes an answer, and otherwise idle.
type sharedConn struct {
	conn    *clientConn
	arrival txn.Arrival
	address string // of the client

	owed     chan struct{}  // has a value for each request whose answer has not been written
	ready    chan struct{}  // wakes writeLoop
	handlers sync.WaitGroup // of the requests in running

	mu        sync.Mutex
	running   map[uint64]*worker // by the ID of the request
	lastID    uint64             // of the last request that gets an answer
	unwritten int                // requests up to lastID whose answer has not been written
	goingAway bool               // lastID is final
	out       answers
}

// answers are frames that wait to be written.
type answers struct {
	frames   *[]byte // from answerBuffers; nil if there is none
	count    int
	executed int // how many of them have a place in the workerPool
}

// answerBuffers lets a busy connection reuse a large buffer, while an idle one keeps none.
var answerBuffers = sync.Pool{New: func() any { return new([]byte) }}

// maxAnswerBuffer is the largest buffer that is reused. It has room for frame.MaxInFlight answers of an ordinary size.
const maxAnswerBuffer = 2 << 20

func (a *answers) append(kind frame.Kind, id uint64, head, body []byte) {
	if a.frames == nil {
		a.frames = answerBuffers.Get().(*[]byte)
	}
	*a.frames = frame.Append(*a.frames, kind, id, head, body)
}

func (a *answers) recycle() {
	if cap(*a.frames) <= maxAnswerBuffer {
		*a.frames = (*a.frames)[:0]
		answerBuffers.Put(a.frames)
	}
}

// serveIfShared serves the connection to its end, if it begins with the preface. After a request the preface does not
// count, because it may have been smuggled through a proxy.
func (c *clientConn) serveIfShared() {
	if c.hasHadRequest || string(c.rest) != frame.Preface {
		return
	}
	c.rest = nil
	c.eof = true
	c.setState(http.StateActive)
	if c.isDismissed() {
		return
	}
	c.isShared = true

	_ = c.SetWriteDeadline(time.Now().Add(QuantumTimeout))
	_, err := io.WriteString(c, frame.Preface)
	if err != nil {
		return
	}

	s := &sharedConn{
		conn:    c,
		arrival: txn.ArrivalOf(c.server.cfg.WithArrival(c.connected)),
		address: c.RemoteAddr().String(),
		owed:    make(chan struct{}, frame.MaxInFlight),
		ready:   make(chan struct{}, 1),
		running: make(map[uint64]*worker),
	}
	s.serve()
}

// serve returns when the connection has ended, and none of its handlers is running.
func (s *sharedConn) serve() {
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

func (s *sharedConn) readLoop() error {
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

// begin starts a request, unless the client has been told that it will not be executed.
func (s *sharedConn) begin(request frame.Frame) {
	s.owed <- struct{}{}
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.unwritten == 0 && !s.goingAway {
		s.conn.setState(http.StateActive)
		_ = s.conn.SetReadDeadline(time.Time{})
	}
	if s.goingAway || s.conn.isDismissed() {
		<-s.owed
		return
	}
	s.lastID = request.ID
	s.unwritten++

	w := s.conn.server.workers.take()
	if w == nil {
		s.answerLocked(frame.Declined, request.ID, nil, nil)
		return
	}
	s.running[request.ID] = w
	s.handlers.Add(1)
	w.start(s, request)
}

func (s *sharedConn) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.running[id]
	if w != nil {
		w.disconnect()
	}
}

// finish queues a worker's answer. isLast stands for "Connection: close".
func (s *sharedConn) finish(kind frame.Kind, id uint64, head, body []byte, isLast bool) {
	defer s.handlers.Done()
	s.mu.Lock()
	defer s.mu.Unlock()

	// This goes first, so that a retry of the request does not take this connection again.
	if isLast && !s.goingAway {
		s.goingAway = true
		s.out.append(frame.GoAway, s.lastID, nil, nil)
	}

	delete(s.running, id)
	s.out.executed++
	s.answerLocked(kind, id, head, body)
}

func (s *sharedConn) answerLocked(kind frame.Kind, id uint64, head, body []byte) {
	s.out.append(kind, id, head, body)
	s.out.count++
	if s.out.count == 1 {
		s.ready <- struct{}{} // writeLoop has taken the last value before it emptied s.out
	}
}

// writeLoop sends the answers. It goes on after an error, to release what they hold.
func (s *sharedConn) writeLoop() {
	for range s.ready {
		runtime.Gosched() // lets the workers that are ready to run add their answers
		s.mu.Lock()
		out := s.out
		s.out = answers{}
		s.mu.Unlock()

		s.write(*out.frames)
		out.recycle()
		s.conn.server.workers.release(out.executed)
		s.written(out.count)
	}
}

func (s *sharedConn) write(frames []byte) {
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
func (s *sharedConn) abort() {
	_ = socketOf(s.conn.Conn).Close()
	s.conn.markDisconnected()
}

// written records that so many answers have been written.
func (s *sharedConn) written(count int) {
	for range count {
		<-s.owed
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.unwritten -= count
	switch {
	case s.unwritten > 0:
	case s.goingAway:
		// The client closes first. Otherwise a request on its way would cause a reset, which can destroy answers.
		_ = s.conn.SetReadDeadline(time.Now().Add(dismissalTimeout))
	default:
		s.conn.setState(http.StateIdle)
		_ = s.conn.SetReadDeadline(time.Now().Add(idleTimeout))
	}
}
