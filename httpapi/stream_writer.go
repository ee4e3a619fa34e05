package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"time"
)

// streamWriter gives the client responseTimeout for each listingBuffer that it writes. In a hurry, because a
// large value takes memory, it gives quantumTimeout for each quantumBytes.
//
// It holds the beginning of an answer back. If this is the whole answer, it sets a Content-Length, so that
// every reader can check that the answer is complete.
type streamWriter struct {
	w         http.ResponseWriter
	held      []byte
	holdBytes int  // bytes that may still be held back
	started   bool // something was sent
	urgent    bool
	left      int // until the next deadline
}

func (p *streamWriter) setUrgent(on bool) { p.urgent, p.left = on, 0 }

func (p *streamWriter) Write(b []byte) (int, error) {
	if len(b) <= p.holdBytes {
		p.held, p.holdBytes = append(p.held, b...), p.holdBytes-len(b)
		return len(b), nil
	}
	if err := p.sendHeld(); err != nil {
		return 0, err
	}
	return p.send(b)
}

// sendHeld sends the bytes that were held back. After it, nothing is held back any more.
func (p *streamWriter) sendHeld() error {
	held := p.held
	p.held, p.holdBytes = nil, 0
	for quantum := range slices.Chunk(held, listingBuffer) {
		if _, err := p.send(quantum); err != nil {
			return err
		}
	}
	return nil
}

// finish sends the rest when the whole answer is written.
func (p *streamWriter) finish() error {
	if !p.started {
		p.w.Header().Set("Content-Length", strconv.Itoa(len(p.held)))
	}
	return p.sendHeld()
}

func (p *streamWriter) send(b []byte) (int, error) {
	p.started = true
	if p.left <= 0 {
		quantum, timeout := listingBuffer, responseTimeout
		if p.urgent {
			quantum, timeout = quantumBytes, quantumTimeout
		}
		p.left = quantum
		// Only the ResponseWriters of tests have no deadlines.
		_ = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(timeout))
	}
	p.left -= len(b)
	return p.w.Write(b)
}

// listingBuffer is how many bytes of a listing are sent at a time.
const listingBuffer = 32 << 10
