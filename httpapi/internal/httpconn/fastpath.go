package httpconn

import (
	"bufio"
	"bytes"
	"errors"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/internal/syntax"
)

// fastPath serves common requests for keys, listings and transactions without net/http. Parsing the request and writing
// the response are most of the cost of a GET, and net/http does more work than these requests need.
//
// The fast path serves "plain" requests, which may have arbitrary header fields but must use simple framing and must
// not be long polls. It hands any other request to net/http, which parses it from the start (fallback.go). fastPath
// implements http.ResponseWriter, so both paths share the handlers. FuzzFastPath checks that clients see no difference.
type fastPath struct {
	server   *Server
	conn     *clientConn
	buffer   []byte // backing array for the in field, unless a request is too large for it
	in       []byte // bytes received but not yet served
	skipCRLF int    // number of CR and LF bytes to tolerate before the next request

	// The current request.
	request *http.Request
	url     url.URL
	fields  fastHeader
	body    fastBody

	// The current response. Responses to pipelined requests are flushed together.
	out           *bufio.Writer
	header        http.Header
	headerOrder   []string // the sorted header names of an earlier response
	status        int
	date          time.Time // time in the Date header; cleared by the next write to the connection
	wroteHead     bool
	bodyBytesLeft int  // body bytes still to be written
	chunked       bool // the body uses chunked encoding; set by BeginStream

	// detector runs detectDisconnect once a request has taken disconnectCheckDelay.
	detector     *time.Timer
	detectorDone chan struct{} // receives a value when detectDisconnect returns
}

const (
	fastBuffer = 4 << 10
	// partialRequestTimeout is how long the fast path waits for the rest of a request before it falls back to
	// net/http.
	partialRequestTimeout = 500 * time.Millisecond
	// disconnectCheckDelay is how long a request runs before the fast path starts to watch for a disconnect. Most
	// requests take a hundredth of that.
	disconnectCheckDelay = 100 * time.Millisecond
)

// fastBody is the body of a request that has arrived completely.
type fastBody struct{ bytes.Reader }

// Read lets go of the bytes once the handler has copied them all. Otherwise a request would hold its body twice while it
// waits, and an idle connection would keep its last request.
func (b *fastBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if b.Len() == 0 {
		b.Reset(nil)
	}
	return n, err
}

func (*fastBody) Close() error { return nil }

func newFastPath(c *clientConn) *fastPath {
	f := &fastPath{server: c.server, conn: c, buffer: make([]byte, fastBuffer), detectorDone: make(chan struct{}, 1)}
	f.detector = time.AfterFunc(time.Hour, f.detectDisconnect)
	f.detector.Stop()
	f.header = make(http.Header)

	request := http.Request{ProtoMajor: 1, URL: &f.url, TLS: c.tlsState, RemoteAddr: c.RemoteAddr().String()}
	f.request = c.server.cfg.PrepareRequest(c.server.connContext(c.connected, c), &request)
	return f
}

// fastWriters pools write buffers, so that long polls, which wait in net/http, do not hold a buffer each.
var fastWriters = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, fastBuffer) }}

// run serves requests until the connection closes or a request needs net/http. In the second case, rest holds the bytes
// read but not served. start is input that was read earlier.
func (f *fastPath) run(start []byte) (rest []byte, closed bool) {
	f.in = append(f.buffer[:0], start...)
	f.out = fastWriters.Get().(*bufio.Writer)
	f.out.Reset(fastWriter{f})

	defer f.detector.Stop() // in case a handler panics
	closed = f.serve()

	f.out.Reset(nil)
	fastWriters.Put(f.out)
	if !closed {
		rest = f.in
	}
	f.in = nil
	f.out = nil
	f.fields = fastHeader{} // otherwise a long poll would retain the parsed headers while it waits
	f.request.Header = nil
	return rest, closed
}

func (f *fastPath) serve() (closed bool) {
	timeout := idleTimeout
	hasServed := false
	for {
		f.skipLineEnds()
		size, form := f.parse()
		if form == plain {
			if !f.handle(f.takeRequest(size)) {
				_ = f.out.Flush()
				return true
			}

			if f.request.Method == http.MethodPost {
				const maxLineEndBytes = 4 // as in net/http
				f.skipCRLF = maxLineEndBytes
			}
			hasServed = true
			timeout = idleTimeout
			continue
		}

		// No complete plain request is buffered. Flush the responses, then fall back, reject the request or read more.
		if f.out.Flush() != nil {
			return true
		}
		switch {
		case bytes.Contains(f.in, []byte("\r\n\r\n")): // the head has arrived, so the request is in flight, as in net/http
			f.conn.setState(http.StateActive)
		case f.conn.inState(http.StateActive):
			f.conn.setState(http.StateIdle)
		}

		if hasServed && len(f.in) > 0 && (f.in[0] == '\r' || f.in[0] == '\n') {
			// Reject a stray line end here. net/http would wrongly skip it if the last request that net/http served was
			// a POST.
			f.reject(notHTTP)
			return true
		}
		if form == unsupported {
			return false
		}
		if form == invalidEscape {
			f.reject(badEscape)
			return true
		}

		switch {
		case len(f.in) == 0:
			_ = f.conn.SetReadDeadline(time.Now().Add(timeout))
		case timeout != partialRequestTimeout: // set the deadline once per request, or a slow client could extend it forever
			timeout = partialRequestTimeout
			_ = f.conn.SetReadDeadline(time.Now().Add(timeout))
		}
		if err := f.read(size); err != nil {
			if len(f.in) == 0 && errors.Is(err, os.ErrDeadlineExceeded) {
				f.conn.dismissIf(http.StateIdle)
			}
			return len(f.in) == 0
		}
	}
}

// takeRequest removes the current request, which has size bytes, from f.in, and returns its body. If the request needed a
// buffer of its own, only the body refers to that buffer afterwards.
func (f *fastPath) takeRequest(size int) (body []byte) {
	body = f.in[size-f.fields.contentLength : size]
	f.in = f.in[size:]
	if size > len(f.buffer) {
		f.in = append(f.buffer[:0], f.in...)
	}
	return body
}

// reject responds to a malformed request. It ignores errors, because the connection is about to be closed.
func (f *fastPath) reject(response string) {
	_ = f.conn.SetWriteDeadline(time.Now().Add(ResponseTimeout))
	_, _ = f.conn.Write([]byte(response))
}

// skipLineEnds drops CR and LF before a request. Some old clients send an extra line end after the body of a
// POST, and net/http accepts it.
func (f *fastPath) skipLineEnds() {
	for f.skipCRLF > 0 && len(f.in) > 0 {
		if f.in[0] != '\r' && f.in[0] != '\n' {
			f.skipCRLF = 0
			return
		}
		f.in = f.in[1:]
		f.skipCRLF--
	}
}

// read appends input to f.in, first making sure that f.in can hold size bytes.
func (f *fastPath) read(size int) error {
	if len(f.in) == 0 || size > cap(f.in) {
		buffer := f.buffer
		if size > len(buffer) {
			// Allocate at least maxFastHead bytes. For a partial head, size is only len(f.in)+1.
			buffer = make([]byte, max(size, maxFastHead))
		}
		f.in = buffer[:copy(buffer, f.in)]
	}

	if f.conn.inState(http.StateActive) { // the head is complete, so this is a body
		f.conn.readingSince.Store(time.Now().UnixNano())
		defer f.conn.readingSince.Store(0)
	}
	n, err := f.conn.Conn.Read(f.in[len(f.in):cap(f.in)])
	f.in = f.in[:len(f.in)+n]
	if n > 0 {
		return nil // the next read returns the error again
	}
	return err
}

// handle passes the current request to the server. It returns false if the connection has to close.
func (f *fastPath) handle(body []byte) (more bool) {
	if !f.conn.beginRequest(f.request) {
		return false
	}

	f.body.Reset(body)
	f.request.Body = http.NoBody
	if len(body) > 0 {
		f.request.Body = &f.body
	}

	clear(f.header)
	f.status = http.StatusOK
	f.wroteHead = false
	f.bodyBytesLeft = 0
	f.chunked = false

	_ = f.conn.SetDeadline(time.Now().Add(ResponseTimeout))
	f.detector.Reset(disconnectCheckDelay)
	f.server.cfg.Handler.ServeHTTP(f, f.request)
	f.body.Reset(nil) // a rejected request has not read its body

	f.writeHead(nil)
	if f.chunked {
		f.out.WriteString("0\r\n\r\n")
	}
	return f.bodyBytesLeft == 0 && !f.request.Close && f.header["Connection"] == nil
}

// Header implements http.ResponseWriter.
func (f *fastPath) Header() http.Header { return f.header }

// WriteHeader implements http.ResponseWriter.
func (f *fastPath) WriteHeader(status int) { f.status = status }

// Write implements http.ResponseWriter. Unless the handler set a Content-Length or called BeginStream, p must be the
// whole body.
func (f *fastPath) Write(p []byte) (int, error) {
	f.writeHead(p)
	if f.request.Method == http.MethodHead {
		return len(p), nil
	}
	if f.chunked {
		return f.writeChunk(p)
	}

	if len(p) > f.bodyBytesLeft {
		return 0, http.ErrContentLength
	}
	f.bodyBytesLeft -= len(p)
	return f.out.Write(p)
}

// writeChunk writes and flushes one chunk. If the handler aborts, the terminating chunk is never sent, so the client
// can detect the truncation.
func (f *fastPath) writeChunk(p []byte) (int, error) {
	n, _ := httputil.NewChunkedWriter(f.out).Write(p) // Flush reports any error
	return n, f.out.Flush()
}

// FlushError is for http.ResponseController.
func (f *fastPath) FlushError() error {
	if !f.wroteHead {
		return nil // detectDisconnect may be using f.out
	}
	return f.out.Flush()
}

// fastWriter writes responses to the connection, which records when each write starts. Reading the clock is slow on
// some machines, so the first write of a response reuses the time of its Date header. Later or larger writes can block
// on the client, so they use clientConn.Write, which reads the clock for each part.
type fastWriter struct{ f *fastPath }

func (w fastWriter) Write(p []byte) (n int, err error) {
	now := w.f.date
	w.f.date = time.Time{}
	if now.IsZero() || len(p) > fastBuffer {
		n, err = w.f.conn.Write(p)
	} else {
		n, err = w.f.conn.writeAt(now, p)
	}
	if err != nil {
		w.f.conn.markDisconnected() // cancels the request, as in net/http
	}
	return n, err
}

// SetWriteDeadline is for http.ResponseController.
func (f *fastPath) SetWriteDeadline(t time.Time) error { return f.conn.SetWriteDeadline(t) }

// writeHead writes the status line and headers, unless it has done so already. p is the start of the body.
func (f *fastPath) writeHead(p []byte) {
	if f.wroteHead {
		return
	}
	f.wroteHead = true
	f.stopDetecting()

	out := f.out
	out.WriteString(f.request.Proto)
	out.WriteByte(' ')
	out.Write(strconv.AppendInt(out.AvailableBuffer(), int64(f.status), 10))
	out.WriteString(" " + http.StatusText(f.status) + "\r\n")
	f.writeHeader()
	out.WriteString("Date: ")
	f.date = time.Now()
	out.Write(syntax.AppendDate(out.AvailableBuffer(), f.date))

	head := f.request.Method == http.MethodHead
	f.bodyBytesLeft = len(p)
	length := f.header["Content-Length"]
	switch {
	case f.chunked:
		f.bodyBytesLeft = 0
	case length != nil:
		f.bodyBytesLeft, _ = strconv.Atoi(length[0])
	case f.status != http.StatusNotModified && (f.bodyBytesLeft > 0 || !head):
		out.WriteString("\r\nContent-Length: ")
		out.Write(strconv.AppendInt(out.AvailableBuffer(), int64(f.bodyBytesLeft), 10))
	}

	if f.request.Close && f.header["Connection"] == nil {
		out.WriteString("\r\nConnection: close")
	}
	if f.chunked {
		out.WriteString("\r\nTransfer-Encoding: chunked")
	}
	out.WriteString("\r\n\r\n")
	if head {
		f.bodyBytesLeft = 0
	}
}

// writeHeader writes the same bytes as http.Header.Write, which sorts and checks the names each time. Most
// responses have the same names as the last one on their connection, so writeHeader caches their order.
func (f *fastPath) writeHeader() {
	lines := f.out.AvailableBuffer()
	written := 0
	for _, name := range f.headerOrder {
		if values := f.header[name]; len(values) == 1 && isPlainValue(values[0]) {
			lines = append(append(lines, name...), ": "...)
			lines = append(append(lines, values[0]...), "\r\n"...)
			written++
		}
	}

	if written == len(f.header) {
		f.out.Write(lines)
		return
	}
	f.headerOrder = slices.Sorted(maps.Keys(f.header))
	_ = f.header.Write(f.out)
}

// isPlainValue reports whether net/http would write the value of a header unchanged.
func isPlainValue(v string) bool {
	return v != "" && v[0] > ' ' && v[len(v)-1] > ' ' && strings.IndexByte(v, '\n') < 0 && strings.IndexByte(v, '\r') < 0
}

// detectDisconnect runs when a request takes long. It flushes the responses to earlier requests, and then reads
// until the client disconnects, which cancels the request. It keeps the bytes that the client sends meanwhile.
func (f *fastPath) detectDisconnect() {
	defer func() { f.detectorDone <- struct{}{} }()
	_ = f.out.Flush()

	// The request may fill its buffer, but only a read can detect the disconnect. spare is less than any request's
	// size, so a pipelining client cannot make the buffer grow.
	const spare = 8
	if cap(f.in)-len(f.in) < spare {
		f.in = append(make([]byte, 0, len(f.in)+spare), f.in...)
	}

	for len(f.in) < cap(f.in) {
		n, err := f.conn.Conn.Read(f.in[len(f.in):cap(f.in)])
		f.in = f.in[:len(f.in)+n]
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil:
			f.conn.markDisconnected()
			return
		}
	}
}

// stopDetecting cancels detectDisconnect, and waits for it to return if it has started.
func (f *fastPath) stopDetecting() {
	if !f.detector.Stop() {
		_ = f.conn.SetReadDeadline(time.Unix(1, 0)) // a deadline in the past interrupts its Read
		<-f.detectorDone
	}
}
