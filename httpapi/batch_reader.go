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

// lastLineTimeout is how long a draining node waits for lines that the client has sent already.
const lastLineTimeout = time.Second

// batchReader reads the lines of a batch, in groups. Long lines take memory from Limits.LargeBytes. While they do,
// the client must send quantumBytes within quantumTimeout.
type batchReader struct {
	limits kv.Limits
	ctx    context.Context
	parse  func(text []byte) batchLine
	body   *batchBody
	in     *bufio.Reader // in front of body
	// sized says that there is a Content-Length, so the client sends all lines without waiting for a result.
	sized bool
	eof   bool // the buffer has the rest of the body
	// block has the unparsed lines that arrived together. They are copied once, and their keys and values alias that
	// copy.
	block     []byte
	number    int             // of the last line that was read
	group     []batchLine     // what next returned
	groupKeys map[string]bool // of these
	size      groupSize       // of that group
	deferred  *batchLine      // has been read, but belongs to the next group
	memory    kv.Reservation  // for long lines
	// refusedAt is the length so far of a line that was refused before its end; 0 if there is none.
	refusedAt int
}

func newBatchReader(service *kv.Service, body *batchBody, r *http.Request, parse func([]byte) batchLine) *batchReader {
	size := kv.SmallValue
	if r.ContentLength >= 0 {
		size = int(min(r.ContentLength+1, kv.SmallValue)) // one more byte, to see EOF
	}
	return &batchReader{
		limits: service.Limits(), memory: service.NewReservation(), ctx: r.Context(), parse: parse, body: body, in: bufio.NewReaderSize(body, size), sized: r.ContentLength >= 0,
		groupKeys: make(map[string]bool),
	}
}

// next waits for a line, and returns it with the following lines that have arrived, as long as their keys differ.
// They are valid until the next call. After the last line it returns io.EOF. urgent means that the batch holds
// memory of Limits.LargeBytes, so the client has to send quickly.
func (l *batchReader) next(urgent bool) ([]batchLine, error) {
	l.size.reset()
	if err := l.skipRefused(); err != nil {
		return nil, err
	}

	l.body.urgent = urgent
	if l.sized {
		l.fill()
	}

	clear(l.groupKeys)
	clear(l.group) // so that their values can be freed
	l.group = l.group[:0]

	for len(l.group) == 0 || l.continuesGroup() {
		if l.deferred != nil {
			l.group = append(l.group, *l.deferred)
			l.deferred = nil
		} else if some, err := l.read(); err != nil {
			return nil, err
		} else if !some {
			continue
		}

		last := &l.group[len(l.group)-1]
		if l.groupKeys[last.Key] {
			kept := *last
			l.deferred = &kept
			*last = batchLine{}
			l.group = l.group[:len(l.group)-1]
			break
		}
		l.groupKeys[last.Key] = last.Key != "" // lines without a key do nothing
		l.size.hasReads = l.size.hasReads || last.Read
	}
	return l.group, nil
}

// continuesGroup reports whether the group has room for another line, and one has arrived.
func (l *batchReader) continuesGroup() bool {
	if !l.size.allowLine(len(l.group)) {
		return false
	}
	if l.hasLine() {
		return true
	}

	// An urgent batch holds memory that others may need, so it does not wait for more lines.
	if l.eof || l.body.urgent || !l.size.allowRefill() {
		return false
	}
	l.fill()
	return l.hasLine()
}

// fill waits until the buffer is full, or has the rest of the body.
func (l *batchReader) fill() {
	_, err := l.in.Peek(l.in.Size())
	l.eof = err == io.EOF // any other error recurs at the next read
}

// close releases what the last group holds.
func (l *batchReader) close() {
	l.memory.Release()
	l.size.reset()
}

// hasLine reports whether a whole line has arrived.
func (l *batchReader) hasLine() bool {
	arrived, _ := l.in.Peek(l.in.Buffered()) // cannot fail
	hasLastLine := l.eof && len(arrived) > 0 // it needs no line end
	return l.refusedAt == 0 && (len(l.block) > 0 || bytes.IndexByte(arrived, '\n') >= 0 || hasLastLine)
}

// read appends the next line to l.group, unless it is empty.
func (l *batchReader) read() (some bool, err error) {
	text, err := l.readLine()
	var refused error
	if err == bufio.ErrBufferFull {
		text, refused, err = l.readLong(text)
	}
	gotNothing := len(text) == 0 && refused == nil
	if err != nil && (err != io.EOF || gotNothing) {
		return false, err
	}

	l.number++
	text = bytes.TrimSpace(text)
	if len(text) == 0 && refused == nil {
		return false, nil
	}

	var line batchLine
	line.Err = refused
	if refused == nil {
		line = l.parse(text)
	}
	line.number = l.number
	l.group = append(l.group, line)
	return true, nil
}

// readLine waits for a line and returns it. It returns the errors of bufio.Reader.ReadSlice.
func (l *batchReader) readLine() (line []byte, err error) {
	if len(l.block) == 0 {
		first, err := l.in.ReadSlice('\n')
		if err != nil {
			return bytes.Clone(first), err
		}

		more, _ := l.in.Peek(l.in.Buffered()) // cannot fail
		more = more[:bytes.LastIndexByte(more, '\n')+1]
		l.block = slices.Concat(first, more)
		_, _ = l.in.Discard(len(more))
		l.group = slices.Grow(l.group, min(bytes.Count(l.block, []byte("\n")), maxGroupLines))
	}

	end := bytes.IndexByte(l.block, '\n') + 1
	line, l.block = l.block[:end], l.block[end:]
	return line, nil
}

// exhausted reports whether it is certain that no line follows.
func (l *batchReader) exhausted() bool {
	return l.eof && l.deferred == nil && len(l.block) == 0 && l.in.Buffered() == 0
}

// readLong reads the rest of a line after start. If the line is too long, or there is no memory for it,
// readLong returns the reason in refused at once, so that the client gets it before the line ends.
func (l *batchReader) readLong(start []byte) (text []byte, refused, err error) {
	// Escaped for JSON, a value may be a few times as long. In our own listings a large one at most doubles.
	limit := min(3*l.limits.ValueBytes+kv.SmallValue, l.limits.LargeBytes)
	l.body.urgent = true
	text = start
	taken := 0

	for err = bufio.ErrBufferFull; err == bufio.ErrBufferFull; {
		if size := min(2*len(text), limit); len(text) >= taken {
			refused = l.memory.Grow(l.ctx, size-taken)
			if refused != nil {
				l.refusedAt = len(text)
				return nil, refused, nil
			}
			taken = size
			text = append(make([]byte, 0, size), text...)
		}

		var fragment []byte
		fragment, err = l.in.ReadSlice('\n')
		if len(text)+len(fragment) > limit {
			if err == bufio.ErrBufferFull {
				l.refusedAt = len(text) + len(fragment)
				err = nil
			}
			return nil, httpErrorf(http.StatusRequestEntityTooLarge, "line of more than %d bytes: no more are allowed", limit), err
		}
		text = append(text, fragment...)
	}
	return text, nil, err
}

// skipRefused skips the rest of a line that readLong has refused. A line beyond lines.MaxBytes may be endless, so
// it ends the batch.
func (l *batchReader) skipRefused() error {
	for l.refusedAt > 0 {
		fragment, err := l.in.ReadSlice('\n')
		l.refusedAt += len(fragment)
		if l.refusedAt > lines.MaxBytes {
			return httpErrorf(http.StatusRequestEntityTooLarge, "line %d is %w", l.number, lines.ErrTooLong)
		}
		if err != bufio.ErrBufferFull {
			l.refusedAt = 0
			return err
		}
	}
	return nil
}

// discard skips the rest of the body, so that the client gets to read the results. The client has quantumTimeout to
// send it, and less for a line that may be endless.
func (l *batchReader) discard() {
	timeout := quantumTimeout
	if l.refusedAt > lines.MaxBytes {
		timeout = lastLineTimeout
	}
	_ = l.body.control.SetReadDeadline(time.Now().Add(timeout))
	_, _ = io.Copy(io.Discard, l.body.body)
}

// batchBody sets the read deadlines of a batch. The client has responseTimeout to send something, or, if urgent,
// quantumTimeout for each quantumBytes. Time in which the server does not read is not counted. Once the node
// drains, the client has lastLineTimeout left.
type batchBody struct {
	body     io.Reader
	control  *http.ResponseController
	draining context.Context
	urgent   bool
	left     int       // of the current quantum
	deadline time.Time // for that quantum
	lastRead time.Time // when the last Read returned
	err      error     // of the last Read
}

func (b *batchBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}

	switch now := time.Now(); {
	case !b.urgent:
		b.left = 0
		b.deadline = now.Add(responseTimeout)
	case b.left == 0:
		b.left = quantumBytes
		b.deadline = now.Add(quantumTimeout)
	default:
		b.deadline = b.deadline.Add(now.Sub(b.lastRead))
	}

	_ = b.control.SetReadDeadline(b.deadline) // fails only for the ResponseWriters of tests
	done := context.AfterFunc(b.draining, func() { _ = b.control.SetReadDeadline(time.Now().Add(lastLineTimeout)) })
	defer done()

	if b.urgent {
		p = p[:min(len(p), b.left)]
	}
	n, err = b.body.Read(p)
	b.left = max(b.left-n, 0)
	b.lastRead = time.Now()

	switch {
	case err == io.EOF:
		// No deadline, because from now on the client waits for the server.
		_ = b.control.SetReadDeadline(time.Time{})
		b.err = io.EOF
	case errors.Is(err, os.ErrDeadlineExceeded) && b.draining.Err() != nil:
		b.err = kv.ErrBatchDrained
	case errors.Is(err, os.ErrDeadlineExceeded):
		b.err = httpErrorf(http.StatusRequestTimeout, "the lines came too slowly")
	case err != nil:
		b.err = httpErrorf(http.StatusBadRequest, "the request body is truncated")
	}
	return n, b.err
}
