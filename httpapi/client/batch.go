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

// maxBatchBytes and maxBatchLines limit what Batch sends with one request. A larger line is sent alone.
const maxBatchBytes, maxBatchLines = 512 << 10, 10_000

// Batch carries out operations, many with one request, and yields the answer to each, in order. An operation
// without Op is a put. Each answer has the outcome of one operation; see record.Answer.
//
// An error is the last item. With ErrUnknown, the operations after the last answer may have taken effect, as
// far as Batch had read them. With ErrNotDone, none of them has.
func (c *Client) Batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		var body bytes.Buffer
		var keys []string // of the lines in part
		sent := 0
		send := func() bool {
			ok := c.sendBatch(ctx, body.Bytes(), keys, sent, yield)
			sent += len(keys)
			body.Reset()
			keys = keys[:0]
			return ok
		}
		out := bufio.NewWriter(&body)
		for o := range operations {
			o.Write(out)
			out.WriteByte('\n')
			out.Flush() // to memory, which cannot fail
			keys = append(keys, o.Key)
			if (body.Len() >= maxBatchBytes || len(keys) == maxBatchLines) && !send() {
				return
			}
		}
		if len(keys) > 0 {
			send()
		}
	}
}

// sendBatch sends lines with these keys, and yields the answers. before is the number of lines in earlier
// requests. It returns false if the caller of Batch must get no more answers.
func (c *Client) sendBatch(ctx context.Context, body []byte, keys []string, before int, yield func(record.Answer, error) bool) bool {
	batch := call{method: http.MethodPost, path: "/db", header: http.Header{"Content-Type": {"application/x-ndjson"}}, body: body}
	var resp *http.Response
	err := c.withFailover(ctx, &batch, func(node *Client, _ time.Duration) (err error) {
		resp, err = node.do(ctx, batch)
		return err
	})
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
			yield(record.Answer{}, &Error{Request: "POST /db", Status: a.Status, Detail: a.Detail})
			return false
		}
		if a.Line != 0 {
			a.Line += before
		}
		if a.Key == "" {
			a.Key = key // if a line is too long, the node does not read its key
		}
		if !yield(a, nil) {
			return false
		}
	}
	_, _ = in.Discard(1) // read to the end of the answer, so that the connection can be used again
	return true
}
