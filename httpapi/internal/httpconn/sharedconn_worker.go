package httpconn

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition/txn"
)

// worker executes requests of shared connections, one at a time. It is an http.ResponseWriter and calls
// Server.ServeHTTP, with a clientConn of its own. So a merged request is authorized, admitted, shed, cancelled, counted
// and logged as if it had a connection to itself.
type worker struct {
	requests chan frame.Frame

	// These last until a request is cancelled, or comes from another connection.
	shared     *sharedConn
	request    *http.Request
	disconnect context.CancelFunc
	fields     string // the text of request.Header, which clients repeat

	url    url.URL
	in     fastBody
	header http.Header
	status int
	head   []byte
	body   *bytes.Buffer // from bodyBuffers; nil between requests
	err    error         // why the response cannot be sent
}

// bodyBuffers spares a batch of gets its largest allocation, while an idle worker keeps no buffer.
var bodyBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func newWorker(pool *workerPool) *worker {
	w := &worker{requests: make(chan frame.Frame, 1), header: make(http.Header), disconnect: func() {}}
	go func() {
		for request := range w.requests {
			w.serve(request)
			if !pool.keep(w) {
				break
			}
		}
		w.disconnect()
	}()
	return w
}

// start gives an idle worker a request.
func (w *worker) start(s *sharedConn, request frame.Frame) {
	if w.shared != s || w.request.Context().Err() != nil {
		w.connect(s)
	}
	w.requests <- request
}

func (w *worker) connect(s *sharedConn) {
	w.disconnect()
	own := &clientConn{Conn: s.conn.Conn, server: s.conn.server, tlsState: s.conn.tlsState}
	own.identity.Within = &s.conn.identity
	own.connected, own.markDisconnected = context.WithCancel(s.conn.connected)
	ctx := context.WithValue(txn.WithArrival(own.connected, s.arrival), connKey{}, own)

	request := http.Request{Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, TLS: own.tlsState, RemoteAddr: s.address}
	w.shared = s
	w.request = own.server.cfg.PrepareRequest(ctx, &request)
	w.disconnect = own.markDisconnected
}

func (w *worker) serve(request frame.Frame) {
	w.body = bodyBuffers.Get().(*bytes.Buffer)
	clear(w.header)
	w.status = http.StatusOK
	w.err = ErrDeclined
	hasCaller := w.request.Context().Err() == nil
	if hasCaller && w.parse(request) {
		w.err = nil
		w.execute()
	}

	if w.err == nil {
		w.shared.finish(frame.Response, request.ID, w.formatHead(), w.body.Bytes(), w.header["Connection"] != nil)
	} else {
		if w.err != ErrDeclined {
			w.shared.abort() // the request may have had an effect, so the next frame must not arrive
		}
		w.shared.finish(frame.Declined, request.ID, nil, nil, false)
	}

	w.in.Reset(nil)
	w.body.Reset()
	bodyBuffers.Put(w.body)
	w.body = nil
}

// parse sets w.request, and reports whether that is well-formed and may be merged.
func (w *worker) parse(request frame.Frame) bool {
	r := w.request
	line, fields, _ := strings.Cut(request.Head, "\n")
	r.Method, r.RequestURI, _ = strings.Cut(line, " ")
	if !isMergeable(r.Method, r.RequestURI) {
		return false
	}
	var err error
	r.URL, err = w.parseTarget(r.RequestURI)
	if err != nil {
		return false
	}

	if r.Header == nil || fields != w.fields {
		header := make(http.Header)
		err = frame.ParseFields(header, fields)
		if err != nil || syntax.PreferredWait(header) > 0 {
			return false
		}
		r.Header = header
		w.fields = fields
	}

	r.ContentLength = int64(len(request.Body))
	r.Body = http.NoBody
	if len(request.Body) > 0 {
		w.in.Reset(request.Body)
		r.Body = &w.in
	}
	return true
}

// parseTarget spares an ordinary key the allocation of a URL.
func (w *worker) parseTarget(target string) (*url.URL, error) {
	if strings.ContainsAny(target, "%?\t") || !frame.IsValidValue(target) {
		return url.ParseRequestURI(target)
	}
	w.url = url.URL{Path: target}
	return &w.url, nil
}

// isMergeable reports whether a request is for one key, a transaction, or a batch, as which the client sends a delete.
func isMergeable(method, target string) bool {
	switch method {
	case http.MethodPost:
		return target == "/db" || target == frame.GetsTarget || target == "/db?"+syntax.AtomicQuery || strings.HasPrefix(target, syntax.KeyPrefix)
	case http.MethodGet, http.MethodPatch, http.MethodDelete:
		return strings.HasPrefix(target, syntax.KeyPrefix)
	}
	return false
}

// execute runs the handler. As in net/http, a panic ends the connection and not the process.
func (w *worker) execute() {
	server := w.shared.conn.server
	defer func() {
		cause := recover()
		if cause == nil {
			return
		}
		w.err = http.ErrAbortHandler
		if cause != http.ErrAbortHandler {
			server.http.ErrorLog.Printf("http: panic serving %s: %v\n%s", w.shared.address, cause, debug.Stack())
		}
	}()
	server.cfg.Handler.ServeHTTP(w, w.request)
}

func (w *worker) formatHead() []byte {
	w.head = strconv.AppendInt(w.head[:0], int64(w.status), 10)
	w.head = append(w.head, '\n')
	for name, values := range w.header {
		switch name {
		case "Connection", "Content-Length": // frames do their job
		case "Cache-Control", "Last-Modified", "X-Content-Type-Options", "Cross-Origin-Resource-Policy", "Content-Security-Policy":
			// No cache or browser sees the response.
		default:
			w.head = frame.AppendField(w.head, name, values...)
		}
	}
	return w.head
}

// Header implements http.ResponseWriter.
func (w *worker) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *worker) WriteHeader(status int) { w.status = status }

// Write implements http.ResponseWriter. Of our client's requests, only a batch of gets can have too long a response.
func (w *worker) Write(p []byte) (int, error) {
	// A declined request stays so, even if the text of its error does not fit. Otherwise it would break the connection.
	if w.err == nil && w.body.Len()+len(p) > frame.MaxBody {
		w.err = http.ErrContentLength
	}
	if w.err != nil {
		return 0, w.err
	}

	return w.body.Write(p)
}
