package client

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"iter"
	"net/http"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// Batch sends a request as soon as it has reached one of these limits.
const maxBatchBytes, maxBatchLines = 512 << 10, 10_000

// maxMergedGets is the longest batch of gets that may use the shared connection. In a longer one, HTTP is a small part of
// the cost.
const maxMergedGets = 64

// Batch executes operations, many per request, and yields the result of each in order. An operation without Op is
// a put. A batch is not atomic: each operation succeeds or fails on its own, as its record.Answer reports. A TTL is
// rounded up to whole seconds.
//
// An error ends the sequence. With ErrUnknown, the operations that Batch had consumed but not yet yielded a result
// for may have taken effect. With ErrNotDone, none of them has.
func (c *Client) Batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return c.session().batch(ctx, operations)
}

func (s session) batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		var body bytes.Buffer
		var keys []string // of the lines in body
		onlyGets := true
		sent := 0
		send := func() bool {
			batch := call{method: http.MethodPost, path: "/db", header: http.Header{"Content-Type": {ndjson}}, body: body.Bytes()}
			batch.isFewGets = onlyGets && len(keys) <= maxMergedGets
			ok := s.sendBatch(ctx, batch, keys, sent, yield)
			sent += len(keys)
			body.Reset()
			keys = keys[:0]
			return ok
		}

		out := bufio.NewWriter(&body)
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
	// Write rounds to the nearest second. That is right for a copy of a stored value, but a new one would expire early.
	if part := o.TTL % time.Second; part > 0 && o.Version == 0 {
		o.TTL += time.Second - part
	}
	o.Write(out)
	out.WriteByte('\n')
	out.Flush()
}

// sendBatch sends one request, whose lines have these keys, and yields the results. before is the number of lines
// in earlier requests. It returns false if the sequence must end.
func (s session) sendBatch(ctx context.Context, batch call, keys []string, before int, yield func(record.Answer, error) bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	resp, err := s.open(ctx, batch)
	if err != nil {
		yield(record.Answer{}, err)
		return false
	}
	defer resp.Body.Close()

	in := bufio.NewReader(resp.Body)
	for _, key := range keys {
		text, err := lines.Read(in)
		var a record.Answer
		if err == nil {
			a, err = record.ParseAnswer(text)
		}
		if err != nil {
			yield(a, batch.fail(fmt.Errorf("read the response: %w", err), true))
			return false
		}
		if a.Ended {
			yield(record.Answer{}, lineError("POST /db", &a))
			return false
		}

		if a.Line != 0 {
			a.Line += before
		}
		if a.Key == "" {
			a.Key = key // the node does not parse a line that is too long
		}
		if !yield(a, nil) {
			return false
		}
	}

	_, _ = in.Discard(1) // reach EOF, so that the connection can be reused
	return true
}
