package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/internal/httpconn"
	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/kv"
)

// limiter buffers request and response bodies, and charges large bodies to Limits.LargeBytes.
type limiter struct {
	service  *kv.Service
	encoding *admission.Budget // limits concurrent encoding in writeEncoded
}

func newLimiter(service *kv.Service) *limiter {
	return &limiter{service, admission.NewBudget(maxEncoding)}
}

func noRelease() {}

// valueBody is the name that error messages use for the body of a put.
const valueBody = "value"

// tooLargeCode returns the error code for an oversized body. Values have their own code, because users can raise their
// limit.
func tooLargeCode(what string) string {
	if what == valueBody {
		return errcode.ValueTooLarge
	}
	return errcode.TooLarge
}

// readBody reads a request body of at most limit bytes. The what argument names the body in errors, such as "value".
// The caller must call release when it is done with the body, even after an error.
//
// If the request has a Content-Length, a body that exceeds the limit or the available memory is rejected before it is
// read. A client that uses "Expect: 100-continue" then never sends the body.
func (l *limiter) readBody(w http.ResponseWriter, r *http.Request, limit int, what string) (body []byte, release func(), err error) {
	length := r.ContentLength // -1 if unknown
	switch {
	case length > int64(limit):
		return nil, noRelease, codedErrorf(http.StatusRequestEntityTooLarge, tooLargeCode(what), "%s of %d bytes: at most %d are allowed", what, length, limit)
	case length > kv.SmallValue:
		return l.readLarge(w, r, nil, limit, what)
	case length >= 0:
		body = make([]byte, length, length+1) // spare capacity for the byte that Content.Value usually appends
		n, err := io.ReadFull(r.Body, body)
		return body, noRelease, bodyError(err, what, n)
	}

	// The length is unknown, so the body counts as small until it proves larger.
	body, err = io.ReadAll(io.LimitReader(r.Body, kv.SmallValue+1))
	if err != nil || len(body) <= min(kv.SmallValue, limit) {
		return body, noRelease, bodyError(err, what, len(body))
	}
	return l.readLarge(w, r, body, limit, what)
}

// readLarge reads a large body, of which start has already been read.
//
// If the request has a Content-Length, readLarge reserves memory for the whole body first. Otherwise it doubles the
// reservation as the body grows. Reserving the full limit up front would let a few slow clients exhaust the memory
// budget while sending little data.
func (l *limiter) readLarge(w http.ResponseWriter, r *http.Request, start []byte, limit int, what string) ([]byte, func(), error) {
	memory := l.service.NewReservation()
	release := memory.Release
	control := http.NewResponseController(w)
	in := &quantumReader{body: r.Body, control: control}

	body := slices.Clip(start)
	var err error
	for err == nil && int64(len(body)) != r.ContentLength && len(body) <= limit {
		if len(body) == cap(body) {
			size := int(r.ContentLength)
			if size < 0 {
				size = min(2*len(body), limit+1) // one more byte shows that the body is too large
			}
			if err = memory.Grow(r.Context(), min(size, limit)-memory.Bytes()); err != nil {
				break
			}
			body = append(make([]byte, 0, size+partition.MaxFields), body...) // spare capacity, so that Content.Value need not copy the body
		}

		var n int
		n, err = in.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
	}

	// The body has been read, so replace the read deadline with a write deadline. These calls fail only with the
	// ResponseWriters used in tests.
	_ = control.SetReadDeadline(time.Time{})
	_ = control.SetWriteDeadline(time.Now().Add(httpconn.ResponseTimeout))

	switch {
	case errors.Is(err, kv.ErrBusy):
		return nil, release, err
	case err == io.EOF: // a truncated body returns io.ErrUnexpectedEOF instead
		err = nil
	}
	if len(body) > limit {
		err = codedErrorf(http.StatusRequestEntityTooLarge, tooLargeCode(what), "%s of more than %d bytes exceeds the size limit", what, limit)
		return nil, release, err
	}
	return body, release, bodyError(err, what, len(body))
}

// quantumReader enforces the minimum transfer rate on a request body: each httpconn.QuantumBytes must arrive within
// httpconn.QuantumTimeout.
type quantumReader struct {
	body    io.Reader
	control *http.ResponseController
	left    int // bytes remaining until the deadline is extended
}

func (q *quantumReader) Read(b []byte) (int, error) {
	if q.left == 0 {
		q.left = httpconn.QuantumBytes
		_ = q.control.SetReadDeadline(time.Now().Add(httpconn.QuantumTimeout))
	}
	n, err := q.body.Read(b[:min(len(b), q.left)])
	q.left -= n
	return n, err
}

// hasBody reports whether a request that takes no body has one. A chunked body may be empty, so hasBody consumes its first
// byte. A body that cannot be read counts as present.
func hasBody(r *http.Request) bool {
	if r.ContentLength >= 0 {
		return r.ContentLength > 0
	}
	_, err := io.ReadFull(r.Body, make([]byte, 1))
	return err != io.EOF
}

// discardBody drains the body of a rejected request. Many clients, and proxies such as Apache and Varnish, read the
// response only after sending the whole body, so closing the connection earlier would hide the error from them.
func (s *Server) discardBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		return
	}
	control := http.NewResponseController(w)
	_ = control.Flush()
	_ = control.SetReadDeadline(time.Now().Add(httpconn.RequestTimeout))
	defer context.AfterFunc(s.service.Draining(), func() { _ = control.SetReadDeadline(time.Now()) })()
	_, _ = io.Copy(io.Discard, r.Body)
}

// bodyError returns the error for a body whose read failed with err after n bytes, or nil if err is nil.
func bodyError(err error, what string, n int) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		return httpErrorf(http.StatusRequestTimeout, "the %s arrived too slowly: timed out after %d bytes; nothing was changed", what, n)
	}
	return httpErrorf(http.StatusBadRequest, "the %s was cut off after %d bytes; nothing was changed", what, n)
}

// writeLarge writes a large value, and enforces the minimum transfer rate on the client.
func writeLarge(w http.ResponseWriter, value []byte) {
	control := http.NewResponseController(w)
	for quantum := range slices.Chunk(value, httpconn.QuantumBytes) {
		_ = control.SetWriteDeadline(time.Now().Add(httpconn.QuantumTimeout))
		if _, err := w.Write(quantum); err != nil {
			return // net/http closes the connection, since the value is incomplete
		}
	}
}

// writeEncoded responds with the result of encode. It serves administrative responses, which can be large: the map of
// 1,024 partitions takes 200 KB. A large response is charged to Limits.LargeBytes until the client has read it.
func (l *limiter) writeEncoded(w http.ResponseWriter, r *http.Request, encode func() ([]byte, error)) error {
	slot, err := l.encoding.Admit(r.Context(), 1)
	if err != nil {
		return err
	}

	body, err := encode()
	memory := l.service.NewReservation()
	defer memory.Release()
	if size := min(len(body), l.service.Limits().LargeBytes); err == nil && size > kv.SmallValue {
		err = memory.Grow(r.Context(), size)
	}
	slot.Release()
	if err != nil {
		return err
	}

	writeValue(w, r, body)
	return nil
}

func (l *limiter) writeJSON(w http.ResponseWriter, r *http.Request, v any) error {
	return l.writeEncoded(w, r, func() ([]byte, error) {
		body, err := json.Marshal(v)
		if err != nil {
			return nil, fmt.Errorf("cannot encode the response: %w", err)
		}
		w.Header().Set("Content-Type", "application/json")
		return append(body, '\n'), nil
	})
}

type bufferedResponse struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (b *bufferedResponse) Write(p []byte) (int, error) { return b.body.Write(p) }

// setLength states the length of the body. Unlike Content-Length, syntax.LengthHeader survives a proxy that compresses.
func setLength(h http.Header, bytes int) {
	length := []string{strconv.Itoa(bytes)}
	h["Content-Length"] = length
	h[syntax.LengthHeader] = length
}

// writeValue responds with a value, or for HEAD with only its length.
func writeValue(w http.ResponseWriter, r *http.Request, value []byte) {
	if len(value) <= httpconn.NetHTTPBuffer && r.Method != http.MethodHead {
		// The server adds this Content-Length by itself. As a ninth entry in the map, it would make a GET 4 % slower.
		setHeader(w, syntax.LengthHeader, strconv.Itoa(len(value)))
	} else {
		setLength(w.Header(), len(value))
	}

	switch {
	case r.Method == http.MethodHead:
	case len(value) > kv.SmallValue:
		writeLarge(w, value)
	default:
		w.Write(value)
	}
}
