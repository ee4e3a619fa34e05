package client

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/frame"
)

// muxConn is a multiplexed connection, which carries many concurrent requests in the format of package frame. One
// goroutine sends all queued requests with one system call, and another dispatches the responses as they arrive.
type muxConn struct {
	conn    net.Conn
	socket  net.Conn      // the connection below TLS, whose Close never blocks
	ready   chan struct{} // wakes writeLoop; closed with the connection
	retired atomic.Bool   // accept no more requests, and close after the last caller returns; set under mu
	spare   sync.Pool     // reusable *muxRequest values

	// isSilent is set, under mu, while the node has not responded for probeAfter. The connection may have died although
	// its node lives, as when a firewall forgets it, so new calls use HTTP and try to replace it. But it stays open: if
	// the node has only stalled, the calls can return without a handshake.
	isSilent atomic.Bool
	// wakeCalls wakes calls that wait for a connection, when this one becomes available. It is set before the first request.
	wakeCalls func(calls int)

	getsDeclined atomic.Pointer[time.Time] // when the node last declined a batch or transaction of gets

	mu         sync.Mutex
	queue      []*muxRequest          // requests not yet sent
	sent       map[uint64]*muxRequest // requests awaiting a response, by ID; nil for a cancelled request
	cancels    []uint64               // IDs whose Cancel frames are not yet sent
	lastID     uint64
	callers    int         // number of callers waiting for a response
	frameBytes int         // decaying maximum of the request and response sizes
	quietSince time.Time   // when the first request after the last received frame was queued; zero if there is none
	idleTimer  *time.Timer // runs retireIfIdle
	checkedID  uint64      // lastID when retireIfIdle last ran
	closed     bool
}

type muxRequest struct {
	ctx        context.Context
	head, body []byte
	mayArrive  *atomic.Bool  // true while the node may execute the request; points to attempt.sent
	id         uint64        // 0 while it is queued
	done       chan struct{} // signalled when answer or err is set
	answer     frame.Frame
	err        error
}

func newMuxConn(conn, socket net.Conn) *muxConn {
	s := &muxConn{conn: conn, socket: socket, ready: make(chan struct{}, 1), sent: make(map[uint64]*muxRequest)}
	s.spare.New = func() any { return &muxRequest{done: make(chan struct{}, 1)} }
	s.frameBytes = maxFarBytes // assume large frames until some are measured
	s.idleTimer = time.AfterFunc(noTimeout, s.retireIfIdle)
	s.idleTimer.Reset(maxIdleTime / 2) // only now, because retireIfIdle uses the field
	go s.readLoop()
	go s.writeLoop()
	return s
}

// retireIfIdle retires the connection if it has sent no request since the last check.
func (s *muxConn) retireIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastID == s.checkedID {
		s.retireLocked()
		return
	}
	s.checkedID = s.lastID
	s.idleTimer.Reset(maxIdleTime / 2)
}

// isAvailable reports whether the connection can take another request.
func (s *muxConn) isAvailable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.quietSince.IsZero() && time.Since(s.quietSince) >= probeAfter {
		s.isSilent.Store(true)
		s.rejectQueuedLocked()
	}
	return s.isAvailableLocked()
}

func (s *muxConn) isAvailableLocked() bool {
	// Cancelled requests count until the node has responded. Otherwise they would pile up in the socket, and the node would
	// execute each one before it reads the cancellation.
	return !s.retired.Load() && !s.isSilent.Load() && len(s.queue)+len(s.sent) < frame.MaxInFlight
}

// maxFarBytes limits the bytes in flight on the multiplexed connection to a distant node. It approximates TCP's
// congestion window at 1 % packet loss. One connection cannot send more than its window per round trip, so further
// calls are faster on separate connections.
const maxFarBytes = 16 << 10

// fitsFarLink reports whether one more call is expected to keep the bytes in flight within maxFarBytes.
func (s *muxConn) fitsFarLink() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.callers == 0 || (s.callers+1)*s.frameBytes <= maxFarBytes
}

// getsPause is how long batches and transactions of gets use HTTP after the node has declined a multiplexed one.
// Otherwise a program with large values would send every request twice. The pause is short,
// because an overloaded node also declines requests.
const getsPause = 2 * time.Second

func (s *muxConn) takesGets() bool {
	declined := s.getsDeclined.Load()
	return declined == nil || time.Since(*declined) >= getsPause
}

// roundTrip sends a request and waits for its response. mayArrive is true while the node may execute the request.
func (s *muxConn) roundTrip(ctx context.Context, call *call, fields []field, mayArrive *atomic.Bool) (*http.Response, error) {
	mayOverflow := call.isFewGets || call.isMuxRead
	if mayOverflow && !s.takesGets() {
		return nil, errNotMuxed
	}

	r := s.spare.Get().(*muxRequest)
	defer s.recycle(r)
	r.ctx = ctx
	r.head = appendHead(r.head, call, fields)
	r.body = call.body
	r.mayArrive = mayArrive
	if len(r.head) > frame.MaxHead || len(fields) > frame.MaxFields {
		return nil, errNotMuxed
	}
	if !s.enqueue(r) {
		return nil, errMuxUnavailable
	}

	select {
	case <-r.done:
	case <-ctx.Done():
		s.abandon(r)
		<-r.done
	}

	if mayOverflow && r.err == errNotMuxed {
		s.getsDeclined.Store(new(time.Now()))
	}
	if r.err != nil {
		return nil, r.err
	}
	return parseResponse(r.answer)
}

func (s *muxConn) recycle(r *muxRequest) {
	*r = muxRequest{head: r.head[:0], done: r.done}
	s.spare.Put(r)
}

func appendHead(head []byte, call *call, fields []field) []byte {
	target := call.uri()
	if call.isFewGets {
		target = frame.GetsTarget
	}

	head = append(head, call.method...)
	head = append(head, ' ')
	head = append(head, target...)
	head = append(head, '\n')
	for _, f := range fields {
		head = frame.AppendField(head, f.name, f.value)
	}
	return head
}

func (s *muxConn) enqueue(r *muxRequest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isAvailableLocked() {
		return false
	}

	if s.quietSince.IsZero() {
		s.quietSince = time.Now()
	}
	s.queue = append(s.queue, r)
	s.callers++
	s.wakeLocked()
	return true
}

// abandon cancels a request whose context is done, unless the request has just finished.
func (s *muxConn) abandon(r *muxRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(r.done) > 0 {
		return
	}

	if r.id == 0 {
		s.queue = slices.DeleteFunc(s.queue, func(other *muxRequest) bool { return other == r })
	} else {
		s.sent[r.id] = nil
		s.cancels = append(s.cancels, r.id)
		s.wakeLocked()
	}
	s.finishLocked(r, context.Cause(r.ctx))
}

// finishLocked wakes the caller of r. It does nothing if r is nil, which stands for a cancelled request.
func (s *muxConn) finishLocked(r *muxRequest, err error) {
	if r == nil {
		return
	}
	if err == errNotMuxed || err == errMuxUnavailable {
		r.mayArrive.Store(false)
	}
	r.err = err
	r.done <- struct{}{} // from here on r may be recycled

	s.callers--
	s.closeIfUnusedLocked()
}

func (s *muxConn) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retireLocked()
}

func (s *muxConn) retireLocked() {
	s.retired.Store(true)
	s.rejectQueuedLocked()
	s.closeIfUnusedLocked()
}

func (s *muxConn) rejectQueuedLocked() {
	for _, r := range s.queue {
		s.finishLocked(r, errMuxUnavailable)
	}
	s.queue = nil
}

func (s *muxConn) closeIfUnusedLocked() {
	if s.retired.Load() && s.callers == 0 && !s.closed {
		s.closed = true
		s.idleTimer.Stop()
		close(s.ready)
		_ = s.socket.Close()
	}
}

// wakeLocked wakes writeLoop. s.callers must be positive, or s.ready may already be closed.
func (s *muxConn) wakeLocked() {
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

func (s *muxConn) writeLoop() {
	var frames []byte
	for range s.ready {
		runtime.Gosched() // lets the callers that are ready to run add their requests
		frames = s.takeFrames(frames[:0])
		if len(frames) == 0 {
			continue
		}

		_, err := s.conn.Write(frames)
		if err != nil {
			// Keep reading briefly, because the node may have sent responses before it closed the connection.
			_ = s.conn.SetReadDeadline(time.Now().Add(probeAfter))
			s.retire()
			return
		}
	}
}

// takeFrames appends the frames for one write. From here on their requests count as sent.
func (s *muxConn) takeFrames(frames []byte) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range s.cancels {
		frames = frame.Append(frames, frame.Cancel, id, nil, nil)
	}
	s.cancels = s.cancels[:0]

	taken := 0
	for _, r := range s.queue {
		if len(frames) >= frame.MaxBody {
			s.wakeLocked()
			break
		}
		taken++
		if r.ctx.Err() != nil {
			s.finishLocked(r, context.Cause(r.ctx))
			continue
		}

		s.lastID++
		r.id = s.lastID
		r.mayArrive.Store(true)
		s.sent[r.id] = r
		frames = frame.Append(frames, frame.Request, r.id, r.head, r.body)
	}
	s.queue = slices.Delete(s.queue, 0, taken)
	return frames
}

func (s *muxConn) readLoop() {
	in := frame.NewReader(s.conn)
	for {
		f, err := in.Next()
		if err == nil {
			err = s.receive(f)
		}
		if err != nil {
			s.mu.Lock()
			s.endAfterLocked(0, err)
			s.mu.Unlock()
			return
		}
	}
}

func (s *muxConn) receive(f frame.Frame) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quietSince = time.Time{}
	if f.Kind == frame.GoAway {
		s.endAfterLocked(f.ID, errMuxUnavailable)
		return nil
	}

	r, isOwed := s.sent[f.ID]
	isResponse := f.Kind == frame.Response || f.Kind == frame.Declined
	if !isOwed || !isResponse {
		return frame.ErrMalformed
	}

	if s.isSilent.Swap(false) {
		s.wakeCalls(frame.MaxInFlight)
	} else if !s.isAvailableLocked() {
		s.wakeCalls(1)
	}

	delete(s.sent, f.ID)
	switch {
	case r == nil:
	case f.Kind == frame.Declined:
		s.finishLocked(r, errNotMuxed)
	default:
		r.answer = f
		s.frameBytes = max(s.frameBytes-s.frameBytes/8, len(r.head)+len(r.body), len(f.Head)+len(f.Body))
		s.finishLocked(r, nil)
	}
	return nil
}

// endAfterLocked stops accepting requests on the connection, and fails the outstanding requests with an ID above last.
func (s *muxConn) endAfterLocked(last uint64, err error) {
	s.retireLocked()
	for id, r := range s.sent {
		if id > last {
			delete(s.sent, id)
			s.finishLocked(r, err)
		}
	}
}

// muxResponse is a response on a multiplexed connection, together with its fully received body.
type muxResponse struct {
	bytes.Buffer
	response http.Response
}

func (*muxResponse) Close() error { return nil }

// spareHeaders pools empty header maps, which would otherwise be the largest allocation of a multiplexed call.
var spareHeaders = sync.Pool{New: func() any { return make(http.Header) }}

// recycleHeader returns the header of a fully read response to the pool. Strings taken from the header stay valid.
func recycleHeader(h http.Header) {
	clear(h)
	spareHeaders.Put(h)
}

func parseResponse(f frame.Frame) (*http.Response, error) {
	line, fields, _ := strings.Cut(f.Head, "\n")
	status, err := strconv.Atoi(line)
	if err != nil || status < http.StatusOK {
		return nil, frame.ErrMalformed
	}
	header := spareHeaders.Get().(http.Header)
	err = frame.ParseFields(header, fields)
	if err != nil {
		return nil, err
	}

	m := &muxResponse{Buffer: *bytes.NewBuffer(f.Body)}
	m.response = http.Response{StatusCode: status, Header: header, ContentLength: int64(len(f.Body)), Body: m}
	return &m.response, nil
}
