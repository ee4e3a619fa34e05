package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/internal/raw"
	"pipelinedht/httpapi/record"
)

// Batch sends a request as soon as it has reached one of these limits.
const maxBatchBytes, maxBatchLines = 512 << 10, 10_000

// maxMuxGets is the largest batch or transaction of gets that may use the multiplexed connection. For more keys, HTTP
// overhead is a small part of the cost.
const maxMuxGets = 64

// Batch executes operations, many per request, and yields their results in order. An operation without Op is a put. A
// batch is not atomic: each operation succeeds or fails on its own, as its record.Answer reports. TTLs are rounded up
// to whole seconds.
//
// Most callers want [Client.BatchAll]. Batch sends nothing until you range over it, and a second range writes again. A
// failed operation is not an error, so check each result's Status. Record.Version is not a condition: use [OpPut].
//
// An error ends the sequence. With ErrUnknown, operations that Batch has consumed without yielding a result may have
// taken effect. With ErrNotDone, none of them has. A batch of only gets is retried like any read: if its node fails,
// the remaining keys are read through another node.
func (c *Client) Batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	base := c.session()
	if base.hook == nil {
		return base.batch(ctx, operations)
	}

	return func(yield func(record.Answer, error) bool) {
		s := base
		var failure error
		defer s.beginCall(ctx, Call{Operation: "batch"}).end(&failure)
		s.batch(ctx, operations)(func(a record.Answer, err error) bool {
			failure = err
			return yield(a, err)
		})
	}
}

func (s session) batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		var body bytes.Buffer
		var keys []string // the key of each operation in body
		onlyGets := true
		sent := 0
		send := func() bool {
			header := http.Header{"Content-Type": {ndjson}, "Accept": {acceptRaw}}
			batch := call{method: http.MethodPost, path: "/db", query: s.batchQuery, header: header, body: body.Bytes()}
			batch.readOnly = onlyGets
			batch.isFewGets = onlyGets && len(keys) <= maxMuxGets
			ok := s.sendBatch(ctx, &batchRequest{call: batch, keys: keys, before: sent, yield: yield})
			sent += len(keys)
			body.Reset()
			keys = keys[:0]
			onlyGets = true
			return ok
		}

		out := bufio.NewWriterSize(&body, 512)
		for o := range operations {
			if err := checkBatchOperation(ctx, &o); err != nil {
				yield(record.Answer{}, err)
				return
			}

			writeLine(out, o)
			keys = append(keys, o.Key)
			onlyGets = onlyGets && o.Op == "get"
			if (body.Len() >= maxBatchBytes || len(keys) == maxBatchLines) && !send() {
				return
			}
		}

		if len(keys) > 0 {
			send()
		}
	}
}

// writeLine writes an operation to out, which must write to memory, and flushes it.
func writeLine(out *bufio.Writer, o record.Operation) {
	// Operation.Write rounds the TTL to the nearest second, which suits a copy of a stored value. Round up for a new
	// value, which must not expire early.
	if part := o.TTL % time.Second; part > 0 && o.Version == 0 {
		o.TTL += time.Second - part
	}
	// A node of level 14 never matches the ETag "absent", so a compare-and-swap loop on a missing key would not end.
	if record.IsAbsent(o.IfMatch) && !strings.Contains(o.IfMatch, ",") && o.IfNoneMatch == "" {
		o.IfMatch, o.IfNoneMatch = "", "*"
	}
	o.Write(out)
	out.WriteByte('\n')
	out.Flush()
}

// batchRequest is one HTTP request of a batch. Operations are removed from it as their results arrive, so that a retry
// sends only the rest.
type batchRequest struct {
	call
	keys   []string // the key of each operation in the body
	before int      // number of earlier operations in the whole batch
	yield  func(record.Answer, error) bool
	// hasNewToken is the method of the request's retrier, or nil if results with 401 are never retried.
	hasNewToken func(status int) bool
}

var errCallerStopped = errors.New("the caller wants no more results")

// sendBatch sends one request, and yields the results. It returns false if the sequence must end.
func (s session) sendBatch(ctx context.Context, batch *batchRequest) bool {
	err := s.sendSplitOrWhole(ctx, batch)
	if err != nil && !errors.Is(err, errCallerStopped) {
		batch.yield(record.Answer{}, err)
	}
	return err == nil
}

// sendWhole sends a request to one node, and yields the results. It returns the error that ends the sequence, if any.
func (s session) sendWhole(ctx context.Context, batch *batchRequest) error {
	var writeErr error // hidden from the retrier, because writes must not be retried once their response has begun
	r := s.newRetrier(&batch.call)
	batch.hasNewToken = r.hasNewToken
	err := r.run(ctx, func(_ context.Context, a *attempt) error {
		resp, err := a.send()
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		pending := len(batch.keys)
		err = batch.yieldResults(resp.Body)
		if batch.isWrite() && statusOf(err) != http.StatusUnauthorized {
			writeErr = err
			return nil
		}
		if len(batch.keys) < pending {
			r.start = time.Now() // a slow caller must not use up the time for retries
		}
		return err
	})
	return cmp.Or(err, writeErr)
}

// resultReaders pools the read buffers of yieldResults. A result that fits in the buffer is parsed in place.
var resultReaders = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 32<<10) }}

// yieldResults yields the results in a response, and drops their lines from the request.
func (b *batchRequest) yieldResults(response io.Reader) error {
	if muxed, ok := response.(*muxResponse); ok { // the whole body is already in memory
		rest := muxed.Bytes()
		return b.yieldItems(func() (item []byte, err error) {
			if len(rest) == 0 {
				return nil, io.ErrUnexpectedEOF
			}
			item, rest = raw.Cut(rest)
			return item, nil
		})
	}

	in := resultReaders.Get().(*bufio.Reader)
	in.Reset(response)
	defer func() {
		in.Reset(nil)
		resultReaders.Put(in)
	}()

	err := b.yieldItems(func() ([]byte, error) { return raw.Read(in) })
	if err == nil {
		_, _ = in.Discard(1) // reach EOF, so that the connection can be reused
	}
	return err
}

// yieldItems implements yieldResults. It calls next for the encoded result of each operation.
func (b *batchRequest) yieldItems(next func() ([]byte, error)) error {
	lineOffset := b.before
	for _, key := range b.keys {
		a, err := parseNext(next)
		if err != nil {
			return b.fail(fmt.Errorf("cannot read the response: %w", err), true)
		}
		if a.Ended {
			return operationError(b.name(), &a)
		}
		if b.hasNewToken != nil && b.hasNewToken(a.Status) {
			return b.rejectRest(&a, next)
		}

		if a.Line != 0 {
			a.Line += lineOffset
		}
		if a.Key == "" {
			a.Key = key // the node does not parse a line that is too long
		}
		if !b.yield(a, nil) {
			return errCallerStopped
		}

		_, b.body, _ = bytes.Cut(b.body, []byte("\n"))
		b.keys = b.keys[1:]
		b.before++
	}
	return nil
}

func parseNext(next func() ([]byte, error)) (record.Answer, error) {
	text, err := next()
	if err != nil {
		return record.Answer{}, err
	}
	return raw.ParseAnswer(text)
}

// rejectRest handles a token that was revoked during the request. first is the result of the first remaining operation.
// If the node has rejected all the later ones too, rejectRest returns that rejection, and they can be sent again.
func (b *batchRequest) rejectRest(first *record.Answer, next func() ([]byte, error)) error {
	for range b.keys[1:] {
		if a, err := parseNext(next); err != nil || a.Status != first.Status {
			return b.fail(errors.New("the token was revoked during the batch"), true)
		}
	}
	return operationError(b.name(), first)
}
