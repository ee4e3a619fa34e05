package httpapi

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"pipelinedht/httpapi/internal/httpconn"
)

// streamWriter sets the write deadlines of a streamed response. The client has responseTimeout for each
// listingBuffer, or, while a large value holds memory (urgent), quantumTimeout for each quantumBytes.
//
// It holds back the start of the response. If that turns out to be all of it, it sets a Content-Length, so that
// every reader can detect truncation.
type streamWriter struct {
	w         http.ResponseWriter
	held      *bytes.Buffer // from heldBuffers; nil if nothing is held back
	holdBytes int           // bytes that may still be held back
	started   bool          // something has been sent
	urgent    bool
	left      int // bytes until the next deadline
}

// heldBuffers spares a short listing with values its largest allocations.
var heldBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// maxRecycledBytes keeps the buffers of long pages out of heldBuffers, where short ones would keep them alive.
const maxRecycledBytes = 256 << 10

func recycleHeld(held *bytes.Buffer) {
	if held.Cap() <= maxRecycledBytes {
		held.Reset()
		heldBuffers.Put(held)
	}
}

func (s *streamWriter) setUrgent(on bool) {
	s.urgent = on
	s.left = 0
}

func (s *streamWriter) Write(b []byte) (int, error) {
	if len(b) <= s.holdBytes {
		if s.held == nil {
			s.held = heldBuffers.Get().(*bytes.Buffer)
		}
		s.held.Write(b)
		s.holdBytes -= len(b)
		return len(b), nil
	}

	if err := s.sendHeld(); err != nil {
		return 0, err
	}
	return s.send(b)
}

// sendHeld sends the bytes that were held back. After it, nothing is held back any more.
func (s *streamWriter) sendHeld() error {
	held := s.held
	s.held = nil
	s.holdBytes = 0
	if held == nil {
		return nil
	}
	defer recycleHeld(held)

	for quantum := range slices.Chunk(held.Bytes(), listingBuffer) {
		if _, err := s.send(quantum); err != nil {
			return err
		}
	}
	return nil
}

// sendProgress sends a sign of life at once, before the response proper has been written.
func (s *streamWriter) sendProgress(b []byte) error {
	if !s.started {
		s.w.Header().Set("X-Accel-Buffering", "no") // or nginx holds it back
	}

	s.holdBytes = 0
	s.left = 0
	if _, err := s.send(b); err != nil {
		return err
	}
	s.left = 0 // the next write may come much later, and needs a deadline of its own
	return http.NewResponseController(s.w).Flush()
}

// finish sends the rest, once the whole response has been written.
func (s *streamWriter) finish() error {
	if !s.started {
		length := 0
		if s.held != nil {
			length = s.held.Len()
		}
		s.w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	return s.sendHeld()
}

func (s *streamWriter) send(b []byte) (int, error) {
	if !s.started {
		httpconn.BeginStream(s.w)
	}
	s.started = true

	if s.left <= 0 {
		quantum, timeout := listingBuffer, httpconn.ResponseTimeout
		if s.urgent {
			quantum, timeout = httpconn.QuantumBytes, httpconn.QuantumTimeout
		}
		s.left = quantum
		// Only the ResponseWriters of tests have no deadlines.
		_ = http.NewResponseController(s.w).SetWriteDeadline(time.Now().Add(timeout))
	}

	s.left -= len(b)
	return s.w.Write(b)
}

// listingBuffer is how many bytes of a listing are sent at a time.
const listingBuffer = 32 << 10

// responseBuffers spares a short listing or batch an allocation that would cost as much as reading its keys.
var responseBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, listingBuffer) }}

func newResponseBuffer(w io.Writer) *bufio.Writer {
	buf := responseBuffers.Get().(*bufio.Writer)
	buf.Reset(w)
	return buf
}

func recycleResponseBuffer(buf *bufio.Writer) {
	buf.Reset(nil)
	responseBuffers.Put(buf)
}
