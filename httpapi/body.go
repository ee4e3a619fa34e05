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

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// capacity buffers request and response bodies within the service's memory for large values.
type capacity struct {
	service  *kv.Service
	encoding *semaphore.Weighted // see writeWhole
}

func newCapacity(service *kv.Service) *capacity {
	return &capacity{service, semaphore.NewWeighted(encodedAtOnce)}
}

// nothing is the release function for callers that have taken nothing.
func nothing() {}

// readBody reads a request's body of at most limit bytes. what names the body in errors, such as "value". The
// caller calls release when it does not need the body any more, also after an error.
//
// If the client gives the length, a body that is too large, or for which there is no memory, is refused
// before it is read. With "Expect: 100-continue" the client then does not send it.
func (c *capacity) readBody(w http.ResponseWriter, r *http.Request, limit int, what string) (body []byte, release func(), err error) {
	length := r.ContentLength // -1 if the client does not give it
	switch {
	case length > int64(limit):
		return nil, nothing, faultf(http.StatusRequestEntityTooLarge, "%s of %d bytes: at most %d are allowed", what, length, limit)
	case length > kv.SmallValue:
		return c.readLarge(w, r, nil, limit, what)
	case length >= 0:
		body = make([]byte, length, length+1) // with room for the byte that Content.Value usually adds
		n, err := io.ReadFull(r.Body, body)
		return body, nothing, bodyFault(err, what, n)
	}
	body, err = io.ReadAll(io.LimitReader(r.Body, kv.SmallValue+1))
	if err != nil || len(body) <= min(kv.SmallValue, limit) {
		return body, nothing, bodyFault(err, what, len(body))
	}
	return c.readLarge(w, r, body, limit, what)
}

// readLarge reads the rest of a large body after start.
//
// If the client has given the length, readLarge takes memory for the whole body before it reads. Otherwise it
// takes memory as the body grows, and doubles it each time. If it took memory for the largest size at once, a
// few slow clients could lock out all others with little data.
func (c *capacity) readLarge(w http.ResponseWriter, r *http.Request, start []byte, limit int, what string) ([]byte, func(), error) {
	memory := c.service.NewReservation()
	release := memory.Release
	control := http.NewResponseController(w)
	in := &pieceReader{body: r.Body, control: control}
	body := slices.Clip(start)
	var err error
	for err == nil && int64(len(body)) != r.ContentLength && len(body) <= limit {
		if len(body) == cap(body) {
			size := int(r.ContentLength)
			if size < 0 {
				size = min(2*len(body), limit+1) // one byte more shows that the body is too large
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
	_ = control.SetWriteDeadline(time.Now().Add(answerTimeout))
	switch {
	case errors.Is(err, kv.ErrBusy):
		return nil, release, err
	case err == io.EOF: // a body that is incomplete has another error
		err = nil
	}
	if len(body) > limit {
		err = faultf(http.StatusRequestEntityTooLarge, "%s of more than %d bytes: no more are allowed", what, limit)
		return nil, release, err
	}
	return body, release, bodyFault(err, what, len(body))
}

// pieceReader gives the client pieceTimeout for each piece of a body.
type pieceReader struct {
	body    io.Reader
	control *http.ResponseController
	left    int // of the piece
}

func (p *pieceReader) Read(b []byte) (int, error) {
	if p.left == 0 {
		p.left = pieceBytes
		_ = p.control.SetReadDeadline(time.Now().Add(pieceTimeout))
	}
	n, err := p.body.Read(b[:min(len(b), p.left)])
	p.left -= n
	return n, err
}

// dropBody reads the rest of the body of a request that was refused. Many clients, and proxies such as Apache
// and Varnish, read the answer only when they have sent the whole body. If the connection ended earlier, they
// would not see why.
func (s *Server) dropBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		return
	}
	control := http.NewResponseController(w)
	_ = control.Flush()
	_ = control.SetReadDeadline(time.Now().Add(requestTimeout))
	defer context.AfterFunc(s.service.Draining(), func() { _ = control.SetReadDeadline(time.Now()) })()
	_, _ = io.Copy(io.Discard, r.Body)
}

// bodyFault returns the answer for a body that stopped after n bytes. It returns nil if err is nil.
func bodyFault(err error, what string, n int) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		return faultf(http.StatusRequestTimeout, "the %s arrived too slowly: timed out after %d bytes; nothing was changed", what, n)
	}
	return faultf(http.StatusBadRequest, "the %s stopped after %d bytes; nothing was changed", what, n)
}

// writeLarge writes a large value and gives the client pieceTimeout for each piece of it.
func writeLarge(w http.ResponseWriter, value []byte) {
	control := http.NewResponseController(w)
	for piece := range slices.Chunk(value, pieceBytes) {
		_ = control.SetWriteDeadline(time.Now().Add(pieceTimeout))
		if _, err := w.Write(piece); err != nil {
			return // net/http closes the connection, since the value is incomplete
		}
	}
}

// writeWhole answers with the result of encode. It is for answers about the node, which are long if there are
// many partitions. A map of 1,024 partitions has 200 KB. So the answer counts like a large value until the
// client has read it.
func (c *capacity) writeWhole(w http.ResponseWriter, r *http.Request, encode func() ([]byte, error)) error {
	if err := kv.Admit(r.Context(), c.encoding, 1); err != nil {
		return err
	}
	body, err := encode()
	memory := c.service.NewReservation()
	defer memory.Release()
	if size := min(len(body), c.service.Limits().LargeBytes); err == nil && size > kv.SmallValue {
		err = memory.Grow(r.Context(), size)
	}
	c.encoding.Release(1)
	if err != nil {
		return err
	}
	writeValue(w, r, body)
	return nil
}

// writeJSON answers with v on one line.
func (c *capacity) writeJSON(w http.ResponseWriter, r *http.Request, v any) error {
	return c.writeWhole(w, r, func() ([]byte, error) {
		body, err := json.Marshal(v)
		if err != nil {
			return nil, fmt.Errorf("encode the response: %w", err)
		}
		w.Header().Set("Content-Type", "application/json")
		return append(body, '\n'), nil
	})
}

// heldAnswer collects the body of an answer in memory.
type heldAnswer struct {
	http.ResponseWriter
	body bytes.Buffer
}

// Write implements io.Writer.
func (h *heldAnswer) Write(p []byte) (int, error) { return h.body.Write(p) }

// writeValue answers with a value. The answer to HEAD has only its length.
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
