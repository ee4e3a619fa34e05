package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// fastPath answers plain requests for keys, without net/http. Most of the cost of a GET is to read the
// request and to write the answer, and net/http can do more than these requests need.
//
// Each connection begins in a fast path. It knows the few forms that most clients use for requests. If a
// request has anything else in it, the fast path leaves the connection to net/http for good, which reads that
// request from its beginning. The handlers are the same, because the fast path is an http.ResponseWriter and
// Server.ServeHTTP decides the answer. FuzzFastPath checks that clients cannot see a difference.
type fastPath struct {
	server   *Server
	conn     *clientConn
	buffer   []byte // in is a part of it, unless a request is larger
	in       []byte // bytes that have come, but are not answered
	skipCRLF int    // how many CR and LF may come before the next request

	// The present request. Clients repeat their headers, so the headers of the last request are kept,
	// together with their text.
	request *http.Request
	url     url.URL
	head    []byte
	length  int // of the body
	body    fastBody

	// Its answer. If requests came together, their answers are sent together.
	out         *bufio.Writer
	header      http.Header
	headerOrder []string // the names in the header of an earlier answer, sorted
	status      int
	date        time.Time // when its head was written; zero after the next bytes were sent
	wroteHead   bool      // the head is written
	left        int       // bytes of the body that are not written yet

	// detector starts watch if a request takes long.
	detector     *time.Timer
	detectorDone chan struct{} // gets a value when watch has ended
	cancel       context.CancelFunc
}

const (
	fastBuffer = 4 << 10
	// partialRequestTimeout is how long the fast path waits for the rest of a request. After that, net/http waits for
	// it.
	partialRequestTimeout = 500 * time.Millisecond
	// disconnectCheckDelay is how long a request takes before the fast path begins to check whether its client has hung
	// up. Most requests take a hundredth of that.
	disconnectCheckDelay = 100 * time.Millisecond
)

// fastBody is the body of a request that has arrived completely.
type fastBody struct{ bytes.Reader }

// Close implements io.Closer.
func (*fastBody) Close() error { return nil }

// serveFast answers plain requests from c. When it reads a request that is not plain, it returns what it has
// read of it. over means that the connection has ended.
func serveFast(c *clientConn) (rest []byte, closed bool) {
	s := c.server
	f := &fastPath{server: s, conn: c, buffer: make([]byte, fastBuffer)}
	f.out = bufio.NewWriterSize(fastWriter{f}, fastBuffer)
	ctx, cancel := context.WithCancel(context.WithValue(s.base, connKey{}, c))
	defer cancel()
	f.cancel, f.detectorDone = cancel, make(chan struct{}, 1)
	f.detector = time.AfterFunc(time.Hour, f.detectDisconnect)
	defer f.detector.Stop()
	f.detector.Stop()
	f.header = make(http.Header)
	f.request = (&http.Request{
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, URL: &f.url, TLS: c.tlsState, RemoteAddr: c.RemoteAddr().String(),
	}).WithContext(ctx)
	if f.serve() {
		return nil, true
	}
	return f.in, false
}

// serve answers requests until one is not plain. It returns true if the connection has ended.
func (f *fastPath) serve() (closed bool) {
	timeout := headerTimeout // for the first request
	for {
		f.skipLineEnds()
		size, form := f.parse()
		if form == plain {
			if !f.handle(f.in[size-f.length : size]) {
				_ = f.out.Flush()
				return true
			}
			f.in = f.in[size:]
			if f.request.Method == http.MethodPost {
				f.skipCRLF = 4
			}
			timeout = idleTimeout
			continue
		}
		if f.out.Flush() != nil {
			return true
		}
		switch {
		case bytes.Contains(f.in, []byte("\r\n\r\n")): // the head has come, so as in net/http it is under way
			f.conn.setState(http.StateActive)
		case f.conn.inState(http.StateActive):
			f.conn.setState(http.StateIdle)
		}
		if form == unsupported {
			return false
		}
		if form == invalidEscape {
			// An error does not matter, because the connection ends in any case.
			_, _ = f.conn.Conn.Write([]byte(badEscape))
			return true
		}
		switch {
		case len(f.in) == 0:
			_ = f.conn.SetReadDeadline(time.Now().Add(timeout))
		case timeout != partialRequestTimeout: // only once for each request, otherwise a client could take for ever
			timeout = partialRequestTimeout
			_ = f.conn.SetReadDeadline(time.Now().Add(timeout))
		}
		if f.read(size) != nil {
			return len(f.in) == 0
		}
	}
}

// skipLineEnds drops CR and LF before a request. Some old clients send an extra line end after the body of a
// POST, and net/http accepts it.
func (f *fastPath) skipLineEnds() {
	for f.skipCRLF > 0 && len(f.in) > 0 {
		if f.in[0] != '\r' && f.in[0] != '\n' {
			f.skipCRLF = 0
			return
		}
		f.in, f.skipCRLF = f.in[1:], f.skipCRLF-1
	}
}

// read reads more of a request that has at least size bytes.
func (f *fastPath) read(size int) error {
	if len(f.in) == 0 || size > cap(f.in) {
		buffer := f.buffer
		if size > len(buffer) {
			buffer = make([]byte, size)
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

// handle passes the present request to the server. It returns false if the connection has to end.
func (f *fastPath) handle(body []byte) (more bool) {
	f.conn.setState(http.StateActive)
	f.body.Reset(body)
	f.request.Body = http.NoBody
	if len(body) > 0 {
		f.request.Body = &f.body
	}
	clear(f.header)
	f.status, f.wroteHead, f.left = http.StatusOK, false, 0
	_ = f.conn.SetDeadline(time.Now().Add(responseTimeout))
	f.detector.Reset(disconnectCheckDelay)
	f.server.ServeHTTP(f, f.request)
	f.writeHead(nil)
	return f.left == 0 && f.header["Connection"] == nil
}

// Header implements http.ResponseWriter.
func (f *fastPath) Header() http.Header { return f.header }

// WriteHeader implements http.ResponseWriter.
func (f *fastPath) WriteHeader(status int) { f.status = status }

// Write implements http.ResponseWriter. Without a Content-Length, p is the whole body.
func (f *fastPath) Write(p []byte) (int, error) {
	f.writeHead(p)
	if f.request.Method == http.MethodHead {
		return len(p), nil
	}
	if len(p) > f.left {
		return 0, http.ErrContentLength
	}
	f.left -= len(p)
	return f.out.Write(p)
}

// fastWriter sends answers. For the first bytes after a head it does not read the clock again, because that
// is slow on some machines. The client may take its time for the rest. clientConn.Write sends the rest in
// pieces, and notes the time for each piece.
type fastWriter struct{ f *fastPath }

func (w fastWriter) Write(p []byte) (int, error) {
	now := w.f.date
	w.f.date = time.Time{}
	if now.IsZero() || len(p) > fastBuffer {
		return w.f.conn.Write(p)
	}
	return w.f.conn.writeAt(now, p)
}

// SetWriteDeadline is for http.ResponseController.
func (f *fastPath) SetWriteDeadline(t time.Time) error { return f.conn.SetWriteDeadline(t) }

// writeHead writes the head of an answer, unless it is written already. p is the beginning of the body.
func (f *fastPath) writeHead(p []byte) {
	if f.wroteHead {
		return
	}
	f.wroteHead = true
	f.stopDetecting()
	out := f.out
	out.WriteString("HTTP/1.1 ")
	out.Write(strconv.AppendInt(out.AvailableBuffer(), int64(f.status), 10))
	out.WriteString(" " + http.StatusText(f.status) + "\r\n")
	f.writeHeader()
	out.WriteString("Date: ")
	f.date = time.Now()
	out.Write(appendDate(out.AvailableBuffer(), f.date))
	head := f.request.Method == http.MethodHead
	if length := f.header["Content-Length"]; length != nil {
		f.left, _ = strconv.Atoi(length[0])
	} else if f.left = len(p); f.status != http.StatusNotModified && (f.left > 0 || !head) {
		out.WriteString("\r\nContent-Length: ")
		out.Write(strconv.AppendInt(out.AvailableBuffer(), int64(f.left), 10))
	}
	out.WriteString("\r\n\r\n")
	if head {
		f.left = 0
	}
}

// writeHeader writes the same bytes as http.Header.Write, which sorts and checks the names each time. Most
// answers have the same names as the last one on their connection, so writeHeader keeps their order.
func (f *fastPath) writeHeader() {
	lines, written := f.out.AvailableBuffer(), 0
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

// detectDisconnect runs when a request takes long. It sends the answers to earlier requests, and then waits for the
// client to hang up, which ends the request. It keeps the bytes that the client sends meanwhile.
func (f *fastPath) detectDisconnect() {
	defer func() { f.detectorDone <- struct{}{} }()
	_ = f.out.Flush()
	for len(f.in) < cap(f.in) {
		n, err := f.conn.Conn.Read(f.in[len(f.in):cap(f.in)])
		f.in = f.in[:len(f.in)+n]
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil:
			f.cancel()
			return
		}
	}
}

// stopDetecting makes sure that watch neither runs nor starts.
func (f *fastPath) stopDetecting() {
	if !f.detector.Stop() {
		_ = f.conn.SetReadDeadline(time.Unix(1, 0)) // a time in the past ends a Read
		<-f.detectorDone
	}
}
