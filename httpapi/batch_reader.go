package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"pipelinedht/httpapi/record/lines"
	"pipelinedht/partition/kv"
)

// A batch is read and answered at the same time. But most clients read the answers only after they have sent
// all lines. If the server waited for such a client to read, both would wait for ever. So up to maxAnswers
// bytes of answers wait in memory. Beyond that, the server ends the batch.
//
// Long lines, and waiting answers beyond kv.SmallValue, take memory from Limits.LargeBytes. While they do, the
// client must send or read pieceBytes within pieceTimeout.

const (
	// maxAnswers is how many bytes of answers may wait. This is enough for some 400,000 writes.
	maxAnswers = 16 << 20
	// answersStep is how much memory for answers is taken at a time.
	answersStep = 1 << 20
	// lastLineTimeout is how long a stopping node waits for lines that the client has sent already.
	lastLineTimeout = time.Second
)

// batchLines reads the lines of a batch.
type batchLines struct {
	limits kv.Limits
	ctx    context.Context
	parse  func(text []byte) batchLine
	body   *batchBody
	in     *bufio.Reader // in front of body
	// The client has given the length, so it sends all lines without waiting for an answer.
	sized bool
	ended bool // the buffer has the rest of the body
	// whole has the lines that came together. They are copied once, and their keys and values are parts of
	// this copy.
	whole  []byte
	number int             // of the last line that was read
	lines  []batchLine     // what next returned
	keys   map[string]bool // of these
	kept   *batchLine      // was read, but is returned next time
	memory kv.Reservation  // for long lines
	// refusedAt is the length so far of a line that was refused before its end; 0 if there is none.
	refusedAt int
}

func newBatchLines(service *kv.Service, body *batchBody, r *http.Request, parse func([]byte) batchLine) *batchLines {
	size := kv.SmallValue
	if r.ContentLength >= 0 {
		size = int(min(r.ContentLength+1, kv.SmallValue)) // one byte more shows where the body ends
	}
	return &batchLines{
		limits: service.Limits(), memory: service.NewReservation(), ctx: r.Context(), parse: parse, body: body, in: bufio.NewReaderSize(body, size), sized: r.ContentLength >= 0,
		keys: make(map[string]bool),
	}
}

// next waits for a line, and returns it with the lines behind it that have arrived, as long as their keys
// differ. They are valid until the next call. After the last line it returns io.EOF. hurry means that the
// batch uses memory of Limits.LargeBytes, so the client has to send quickly.
func (l *batchLines) next(hurry bool) ([]batchLine, error) {
	if err := l.skipRefused(); err != nil {
		return nil, err
	}
	l.body.hurry = hurry
	if l.sized {
		_, err := l.in.Peek(l.in.Size())
		l.ended = err == io.EOF // any other error comes again below
	}
	clear(l.keys)
	clear(l.lines) // so that their values can be freed
	l.lines = l.lines[:0]
	for len(l.lines) < linesTogether && (len(l.lines) == 0 || l.kept != nil || l.hasLine()) {
		if l.kept != nil {
			l.lines = append(l.lines, *l.kept)
			l.kept = nil
		} else if some, err := l.read(); err != nil {
			return nil, err
		} else if !some {
			continue
		}
		last := &l.lines[len(l.lines)-1]
		if l.keys[last.Key] {
			kept := *last
			l.kept, *last = &kept, batchLine{}
			l.lines = l.lines[:len(l.lines)-1]
			break
		}
		l.keys[last.Key] = last.Key != "" // lines without one do nothing
	}
	return l.lines, nil
}

// hasLine reports whether a whole line has arrived.
func (l *batchLines) hasLine() bool {
	arrived, _ := l.in.Peek(l.in.Buffered()) // which cannot fail
	return l.refusedAt == 0 && (len(l.whole) > 0 || bytes.IndexByte(arrived, '\n') >= 0 || l.ended && len(arrived) > 0)
}

// read appends the next line to l.lines, unless it is empty.
func (l *batchLines) read() (some bool, err error) {
	text, err := l.cut()
	var refused error
	if err == bufio.ErrBufferFull {
		text, refused, err = l.readLong(text)
	}
	if err != nil && (err != io.EOF || len(text) == 0 && refused == nil) {
		return false, err
	}
	l.number++
	if text = bytes.TrimSpace(text); len(text) == 0 && refused == nil {
		return false, nil
	}
	var line batchLine
	if line.Err = refused; refused == nil {
		line = l.parse(text)
	}
	line.number = l.number
	l.lines = append(l.lines, line)
	return true, nil
}

// cut waits for a line and returns it. It returns the errors of bufio.Reader.ReadSlice.
func (l *batchLines) cut() (line []byte, err error) {
	if len(l.whole) == 0 {
		first, err := l.in.ReadSlice('\n')
		if err != nil {
			return bytes.Clone(first), err
		}
		more, _ := l.in.Peek(l.in.Buffered()) // which cannot fail
		more = more[:bytes.LastIndexByte(more, '\n')+1]
		l.whole = slices.Concat(first, more)
		_, _ = l.in.Discard(len(more))
		l.lines = slices.Grow(l.lines, min(bytes.Count(l.whole, []byte("\n")), linesTogether))
	}
	end := bytes.IndexByte(l.whole, '\n') + 1
	line, l.whole = l.whole[:end], l.whole[end:]
	return line, nil
}

// over reports whether certainly no line follows.
func (l *batchLines) over() bool {
	return l.ended && l.kept == nil && len(l.whole) == 0 && l.in.Buffered() == 0
}

// readLong reads the rest of a line after start. If the line is too long, or there is no memory for it,
// readLong returns the reason in refused at once, so that the client gets it before the line ends.
func (l *batchLines) readLong(start []byte) (text []byte, refused, err error) {
	// In JSON a value may be a few times as long. In our own listings, large values take up to twice their
	// length.
	limit := min(3*l.limits.ValueBytes+kv.SmallValue, l.limits.LargeBytes)
	l.body.hurry = true
	text = start
	taken := 0
	for err = bufio.ErrBufferFull; err == bufio.ErrBufferFull; {
		if size := min(2*len(text), limit); len(text) >= taken {
			if refused = l.memory.Grow(l.ctx, size-taken); refused != nil {
				l.refusedAt = len(text)
				return nil, refused, nil
			}
			taken = size
			text = append(make([]byte, 0, size), text...)
		}
		var piece []byte
		piece, err = l.in.ReadSlice('\n')
		if len(text)+len(piece) > limit {
			if err == bufio.ErrBufferFull {
				l.refusedAt, err = len(text)+len(piece), nil
			}
			return nil, faultf(http.StatusRequestEntityTooLarge, "line of more than %d bytes: no more are allowed", limit), err
		}
		text = append(text, piece...)
	}
	return text, nil, err
}

// skipRefused skips the rest of a line that readLong has refused. If the line passes lines.MaxBytes, it may
// have no end, and the batch ends.
func (l *batchLines) skipRefused() error {
	for l.refusedAt > 0 {
		piece, err := l.in.ReadSlice('\n')
		if l.refusedAt += len(piece); l.refusedAt > lines.MaxBytes {
			return faultf(http.StatusRequestEntityTooLarge, "line %d is %w", l.number, lines.ErrTooLong)
		}
		if err != bufio.ErrBufferFull {
			l.refusedAt = 0
			return err
		}
	}
	return nil
}

// discard skips the rest of the lines, so that the client gets to read the answers. The client has
// pieceTimeout to send them, and less in a line that may have no end.
func (l *batchLines) discard() {
	timeout := pieceTimeout
	if l.refusedAt > lines.MaxBytes {
		timeout = lastLineTimeout
	}
	_ = l.body.control.SetReadDeadline(time.Now().Add(timeout))
	_, _ = io.Copy(io.Discard, l.body.body)
}

// batchBody gives the client answerTimeout to send something. In a hurry, it gives pieceTimeout for each
// pieceBytes. Time in which the server does not read is not counted. When the node stops, the client has
// lastLineTimeout left.
type batchBody struct {
	body     io.Reader
	control  *http.ResponseController
	stopping context.Context
	hurry    bool
	left     int       // of a piece
	deadline time.Time // for it
	read     time.Time // when the last Read ended
	err      error     // of that
}

func (b *batchBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	switch now := time.Now(); {
	case !b.hurry:
		b.left, b.deadline = 0, now.Add(answerTimeout)
	case b.left == 0:
		b.left, b.deadline = pieceBytes, now.Add(pieceTimeout)
	default:
		b.deadline = b.deadline.Add(now.Sub(b.read))
	}
	_ = b.control.SetReadDeadline(b.deadline) // fails only for the ResponseWriters of tests
	done := context.AfterFunc(b.stopping, func() { _ = b.control.SetReadDeadline(time.Now().Add(lastLineTimeout)) })
	defer done()
	if b.hurry {
		p = p[:min(len(p), b.left)]
	}
	n, err = b.body.Read(p)
	b.left, b.read = max(b.left-n, 0), time.Now()
	switch {
	case err == io.EOF:
		// No deadline, because from now on the client waits for the server.
		_ = b.control.SetReadDeadline(time.Time{})
		b.err = io.EOF
	case errors.Is(err, os.ErrDeadlineExceeded) && b.stopping.Err() != nil:
		b.err = kv.ErrBatchDrained
	case errors.Is(err, os.ErrDeadlineExceeded):
		b.err = faultf(http.StatusRequestTimeout, "the lines came too slowly")
	case err != nil:
		b.err = faultf(http.StatusBadRequest, "the request body is truncated")
	}
	return n, b.err
}
