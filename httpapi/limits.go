package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
)

// A node must serve well-behaved clients, even if many others ask too much, send slowly or send nothing. So
// there is a limit for everything that clients can use up. A request beyond a limit waits for up to maxWait.
// Then it is refused with 503 and Retry-After, before anything took effect:
//
//	connections        Limits.Connections   one more closes the idlest one
//	requests           Limits.Requests      one more waits
//	large values       Limits.LargeBytes    one more waits
//	waiting for keys   Limits.Waiting       one more is refused at once
//	time to send       headerTimeout, requestTimeout, pieceTimeout
//	time to read       answerTimeout, pieceTimeout
//
// Small values need no limit of their own, because each connection has one of them at most.

// Limits of a Server. Zero means the default. Users choose ValueBytes. The node sets the others according to
// the resources that its process may use.
type Limits struct {
	// ValueBytes is the size of the largest value. The default is 16 MiB. A larger value gets 413.
	ValueBytes int

	// Connections is how many clients may be connected. The default is 4,096, and each takes about 64 KiB.
	// Connections of nodes do not count.
	Connections int

	// Requests is how many requests the Table may have at a time. The default is 512. More would be
	// dangerous, because Go runs all goroutines in turn. Beacons to other nodes then wait behind all requests
	// that are ready to run, and a node that is silent for 1 s is suspected. Far fewer are not enough. While
	// a partition has no primary, requests for it wait for seconds, and requests for other partitions must
	// still find a slot.
	Requests int

	// Waiting is how many requests may wait for a key ("Prefer: wait"). The default is 32,768, and fewer if
	// they have large values. The connections of waiting requests do not count towards Connections.
	Waiting int

	// LargeBytes is the memory for values above 64 KiB that are being received or sent. The default is 256
	// MiB. There is always room for one value.
	LargeBytes int

	// ReaderPause is how long the client of a feed may leave data unread. The default is 30 s.
	ReaderPause time.Duration
}

const (
	// maxKey is how many bytes a new key may have, unescaped. A longer one gets 414. A log has the keys of
	// its entries, and the first chunk of a transfer has the whole log (maxLog in partition/replica/copy.go).
	// So longer keys would need a shorter log there.
	maxKey = 4 << 10
	// maxOldKey is the limit for keys that the first release has stored. They can be read, deleted and
	// restored. A log has only some of them, so it is still short enough.
	maxOldKey = 64 << 10
	maxList   = 64 << 10 // bytes of a join list; a longer one gets 413
	// Bytes of request line and headers; more get 431. This is ten times the longest new key, escaped.
	maxHeader = 128 << 10

	// maxHeadLines is how many headers a request may have. More get 431. Browsers and proxies send 40. A
	// header takes far more memory and time than its bytes in the request. 128 KiB of nothing but "a:" took 3
	// MB and 10 ms.
	maxHeadLines = 256

	// maxContacts is how many entries a join list may have. The node asks one after the other, at any
	// address.
	maxContacts = 32

	// maxParameters is how many parameters a query may have. More get 400. Like headers, they take far more
	// memory and time than their bytes.
	maxParameters = 100

	// smallValue is the size up to which a value does not count towards Limits.LargeBytes.
	smallValue = 64 << 10

	// encodedAtOnce is how many answers about the node are made at a time. This has a limit, because their
	// length is known only when they are made.
	encodedAtOnce = 8

	// waitingCost is the least number of bytes that a waiting request counts for. With a larger value it
	// counts for the size of the value.
	waitingCost = 4 << 10

	// maxWait is how long a request waits for a slot. So short bursts have no effect on clients, and clients
	// learn soon if a node is overloaded.
	maxWait = 2 * time.Second

	headerTimeout = 10 * time.Second // from the first byte of a request to the end of its headers
	idleTimeout   = 3 * time.Minute  // between two requests

	// requestTimeout is the time for a whole request with a small body to arrive. A slower one gets 408. The
	// context of a request ends with it, too, so it is longer than the time limit of the Table (30 s).
	requestTimeout = time.Minute
	// restTimeout is the time for the rest of a body that no handler has read.
	restTimeout = time.Second
	// answerTimeout is the time from the end of the headers until the client has read a small answer, or one
	// piece of a listing.
	answerTimeout = 2 * time.Minute

	// A large value takes memory until it is completely sent or received. So a client must move pieceBytes
	// within pieceTimeout (210 kbit/s), or it is cut off.
	pieceBytes   = 256 << 10
	pieceTimeout = 10 * time.Second
)

// WithDefaults returns l with zero fields replaced by their defaults.
func (l Limits) WithDefaults() Limits {
	l.ValueBytes = cmp.Or(l.ValueBytes, 16<<20)
	l.Connections = cmp.Or(l.Connections, 4096)
	l.Requests = cmp.Or(l.Requests, 512)
	l.Waiting = cmp.Or(l.Waiting, 32<<10)
	l.LargeBytes = max(cmp.Or(l.LargeBytes, 256<<20), l.ValueBytes)
	l.ReaderPause = cmp.Or(l.ReaderPause, 30*time.Second)
	return l
}

// capacity is what all clients of a node share. A request takes its part before it begins, and gives it back
// when it is done.
type capacity struct {
	limits   Limits
	requests *semaphore.Weighted // requests that the Table works on
	memory   *semaphore.Weighted // bytes of large values that are being received or sent
	encoding *semaphore.Weighted // see writeWhole
}

func newCapacity(limits Limits) *capacity {
	return &capacity{
		limits:   limits,
		requests: semaphore.NewWeighted(int64(limits.Requests)),
		// With MaxFields, so that there is room for the largest value.
		memory:   semaphore.NewWeighted(int64(limits.LargeBytes + partition.MaxFields)),
		encoding: semaphore.NewWeighted(encodedAtOnce),
	}
}

// errBusy refuses a request that has waited for maxWait.
var errBusy = fmt.Errorf("%w: this node is busy with other requests", partition.ErrUnavailable)

// acquire takes n units of free. It waits for up to maxWait, and waiting callers are served in order. After
// an error nothing is taken.
func acquire(ctx context.Context, free *semaphore.Weighted, n int) error {
	if free.TryAcquire(int64(n)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	if err := free.Acquire(ctx, int64(n)); err != nil {
		return errBusy
	}
	return nil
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
	case length > smallValue:
		return c.readLarge(w, r, nil, limit, what)
	case length >= 0:
		body = make([]byte, length, length+1) // with room for the byte that Content.Value usually adds
		n, err := io.ReadFull(r.Body, body)
		return body, nothing, bodyFault(err, what, n)
	}
	body, err = io.ReadAll(io.LimitReader(r.Body, smallValue+1))
	if err != nil || len(body) <= min(smallValue, limit) {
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
	taken := 0
	release := func() { c.memory.Release(int64(taken)) }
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
			if err = acquire(r.Context(), c.memory, min(size, limit)-taken); err != nil {
				break
			}
			taken = min(size, limit)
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
	case errors.Is(err, errBusy):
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
	defer context.AfterFunc(s.drained, func() { _ = control.SetReadDeadline(time.Now()) })()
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
	if err := acquire(r.Context(), c.encoding, 1); err != nil {
		return err
	}
	body, err := encode()
	if size := min(len(body), c.limits.LargeBytes); err == nil && size > smallValue {
		if err = acquire(r.Context(), c.memory, size); err == nil {
			defer c.memory.Release(int64(size))
		}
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
