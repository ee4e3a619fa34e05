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
	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/kv"
)

// limiter buffers request and response bodies within the service's memory for large values.
type limiter struct {
	service  *kv.Service
	encoding *admission.Budget // see writeEncoded
}

func newLimiter(service *kv.Service) *limiter {
	return &limiter{service, admission.NewBudget(maxEncoding)}
}

func noRelease() {}

// valueBody is what errors call the body of a put.
const valueBody = "value"

// tooLargeCode returns the code for a body beyond its limit. That of values has its own, because users can raise it.
func tooLargeCode(what string) string {
	if what == valueBody {
		return errcode.ValueTooLarge
	}
	return errcode.TooLarge
}

// readBody reads a request's body of at most limit bytes. what names the body in errors, such as "value". The
// caller calls release when it no longer needs the body, even after an error.
//
// With a Content-Length, a body that is too large, or for which there is no memory, is refused before it is read.
// With "Expect: 100-continue" the client then does not send it.
func (l *limiter) readBody(w http.ResponseWriter, r *http.Request, limit int, what string) (body []byte, release func(), err error) {
	length := r.ContentLength // -1 if unknown
	switch {
	case length > int64(limit):
		return nil, noRelease, codedErrorf(http.StatusRequestEntityTooLarge, tooLargeCode(what), "%s of %d bytes: at most %d are allowed", what, length, limit)
	case length > kv.SmallValue:
		return l.readLarge(w, r, nil, limit, what)
	case length >= 0:
		body = make([]byte, length, length+1) // with room for the byte that Content.Value usually adds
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

// readLarge reads the rest of a large body after start.
//
// With a Content-Length, it reserves memory for the whole body before it reads. Otherwise it doubles the
// reservation as the body grows. If it reserved the limit at once, a few slow clients could lock out all others
// with little data.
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
			body = append(make([]byte, 0, size+partition.MaxFields), body...) // otherwise Content.Value would copy it
		}

		var n int
		n, err = in.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
	}

	// From now on the client waits for the server. Deadlines fail only for the ResponseWriters of tests.
	_ = control.SetReadDeadline(time.Time{})
	_ = control.SetWriteDeadline(time.Now().Add(httpconn.ResponseTimeout))

	switch {
	case errors.Is(err, kv.ErrBusy):
		return nil, release, err
	case err == io.EOF: // a truncated body has another error
		err = nil
	}
	if len(body) > limit {
		err = codedErrorf(http.StatusRequestEntityTooLarge, tooLargeCode(what), "%s of more than %d bytes: no more are allowed", what, limit)
		return nil, release, err
	}
	return body, release, bodyError(err, what, len(body))
}

// quantumReader gives the client quantumTimeout for each quantumBytes of a body.
type quantumReader struct {
	body    io.Reader
	control *http.ResponseController
	left    int // of the current quantum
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

// discardBody reads the rest of the body of a refused request. Many clients, and proxies such as Apache and Varnish,
// read the response only when they have sent the whole body. If the connection closed earlier, they would not see
// why.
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
	return httpErrorf(http.StatusBadRequest, "the %s stopped after %d bytes; nothing was changed", what, n)
}

// writeLarge writes a large value, and gives the client quantumTimeout for each quantumBytes.
func writeLarge(w http.ResponseWriter, value []byte) {
	control := http.NewResponseController(w)
	for quantum := range slices.Chunk(value, httpconn.QuantumBytes) {
		_ = control.SetWriteDeadline(time.Now().Add(httpconn.QuantumTimeout))
		if _, err := w.Write(quantum); err != nil {
			return // net/http closes the connection, since the value is incomplete
		}
	}
}

// writeEncoded responds with the result of encode. It is for the responses about the node, which are long if there
// are many partitions: a map of 1,024 partitions has 200 KB. So the response counts as a large value until the
// client has read it.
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

// writeJSON responds with v on one line.
func (l *limiter) writeJSON(w http.ResponseWriter, r *http.Request, v any) error {
	return l.writeEncoded(w, r, func() ([]byte, error) {
		body, err := json.Marshal(v)
		if err != nil {
			return nil, fmt.Errorf("encode the response: %w", err)
		}
		w.Header().Set("Content-Type", "application/json")
		return append(body, '\n'), nil
	})
}

// bufferedResponse collects the body of a response in memory.
type bufferedResponse struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (b *bufferedResponse) Write(p []byte) (int, error) { return b.body.Write(p) }

// writeValue responds with a value, or for HEAD with only its length.
func writeValue(w http.ResponseWriter, r *http.Request, value []byte) {
	setHeader(w, "Content-Length", strconv.Itoa(len(value)))
	switch {
	case r.Method == http.MethodHead:
	case len(value) > kv.SmallValue:
		writeLarge(w, value)
	default:
		w.Write(value)
	}
}
