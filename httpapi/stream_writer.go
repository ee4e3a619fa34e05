package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"time"
)

// pacedWriter gives the client answerTimeout for each listingBuffer that it writes. In a hurry, because a
// large value takes memory, it gives pieceTimeout for each pieceBytes.
//
// It holds the beginning of an answer back. If this is the whole answer, it sets a Content-Length, so that
// every reader can check that the answer is complete.
type pacedWriter struct {
	w       http.ResponseWriter
	held    []byte
	room    int  // bytes that may still be held back
	begun   bool // something was sent
	hurried bool
	left    int // until the next deadline
}

func (p *pacedWriter) hurry(on bool) { p.hurried, p.left = on, 0 }

func (p *pacedWriter) Write(b []byte) (int, error) {
	if len(b) <= p.room {
		p.held, p.room = append(p.held, b...), p.room-len(b)
		return len(b), nil
	}
	if err := p.release(); err != nil {
		return 0, err
	}
	return p.send(b)
}

// release sends the bytes that were held back. After it, nothing is held back any more.
func (p *pacedWriter) release() error {
	held := p.held
	p.held, p.room = nil, 0
	for piece := range slices.Chunk(held, listingBuffer) {
		if _, err := p.send(piece); err != nil {
			return err
		}
	}
	return nil
}

// finish sends the rest when the whole answer is written.
func (p *pacedWriter) finish() error {
	if !p.begun {
		p.w.Header().Set("Content-Length", strconv.Itoa(len(p.held)))
	}
	return p.release()
}

func (p *pacedWriter) send(b []byte) (int, error) {
	p.begun = true
	if p.left <= 0 {
		piece, timeout := listingBuffer, answerTimeout
		if p.hurried {
			piece, timeout = pieceBytes, pieceTimeout
		}
		p.left = piece
		// Only the ResponseWriters of tests have no deadlines.
		_ = http.NewResponseController(p.w).SetWriteDeadline(time.Now().Add(timeout))
	}
	p.left -= len(b)
	return p.w.Write(b)
}

// listingBuffer is how many bytes of a listing are sent at a time.
const listingBuffer = 32 << 10
