package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

// POST /db?atomic executes the operations in its body as one transaction. Unlike a batch, it reads the whole body
// first, and one invalid line rejects the request. If the transaction commits or a condition fails, the response has
// one result per operation. Otherwise it is an ordinary error.

// maxAtomicBody limits a transaction's size in bytes, because primaries hold its pending writes (intents) in memory.
const maxAtomicBody = 1 << 20

var errOtherOpFailed = httpErrorf(http.StatusFailedDependency, "another line has failed: nothing was changed")

// serveAtomic handles a transaction.
func (s *batchHandler) serveAtomic(w http.ResponseWriter, r *http.Request, parser lineParser) error {
	idempotency, err := parseIdempotency(r.Header) // no release ignored the header here, so rejecting an invalid key is compatible
	if err != nil {
		return err
	}
	for _, name := range []string{"If-Match", "If-None-Match", "If-Unmodified-Since", "Dht-Ttl"} {
		if r.Header[name] != nil { // ignoring the header would silently drop a condition or TTL
			return httpErrorf(http.StatusBadRequest, `the header %s is for one key: in a transaction, a line has its "if-match", "if-none-match" and "ttl"`, name)
		}
	}

	body, release, err := s.keys.limiter.readBody(w, r, maxAtomicBody, "transaction")
	defer release()
	if err != nil {
		return err
	}

	t, lines, err := parser.parseTransaction(body, callerOf(s.service, r))
	if err != nil {
		return err
	}

	memory := s.service.NewReservation()
	defer memory.Release()
	start := time.Now()
	resp, err := t.Commit(r.Context(), idempotency.Key, &memory)
	observeTransaction(r.Context(), lines, &resp, err, start)
	s.keys.metrics.recordTransaction(&resp, err)
	switch {
	case err != nil && idempotency.Key != "":
		return adviseRetry(err)
	case err != nil:
		return err
	case resp.Repeated:
		s.keys.metrics.markRepeated(w)
	}

	return respondAtomic(w, r, lines, &resp)
}

// parseTransaction parses body into a transaction and its operations. An error identifies the first invalid line.
func (p *lineParser) parseTransaction(body []byte, caller kv.Caller) (*kv.Transaction, []batchLine, error) {
	capacity := min(bytes.Count(bytes.TrimSpace(body), []byte("\n"))+1, txn.MaxLines)
	t := p.service.NewTransaction(caller, capacity)
	lines := make([]batchLine, 0, capacity)

	number := 0
	for text := range bytes.Lines(body) {
		number++
		text = bytes.TrimSpace(text)
		if len(text) == 0 {
			continue
		}

		line := p.parse(text)
		line.number = number
		switch {
		case line.Err != nil:
		case line.ignored:
			line.Err = httpErrorf(http.StatusBadRequest, "an event without a key is not an operation")
		case line.Op.Condition.Always() && record.HasEmptyCondition(text): // batches accept an empty condition for compatibility
			line.Err = httpErrorf(http.StatusBadRequest, "the condition is empty: give a version or *, or leave it out")
		case line.Op.Kind != 0 && line.Op.Condition.Always() && record.HasETag(text):
			line.Err = httpErrorf(http.StatusBadRequest, `"etag" is no condition: put the version into "if-match", or leave it out`)
		default:
			line.Err = t.Add(&line.BatchOp)
		}

		if line.Err != nil {
			return nil, nil, lineError(number, line.Err, "; nothing was changed")
		}
		lines = append(lines, line)
	}
	return t, lines, nil
}

// lineError turns the error of one operation into the error of the whole transaction, appending suffix to the message.
func lineError(number int, err error, suffix string) *httpError {
	p := problemOf(err)
	return &httpError{status: p.Status, code: p.Code, line: number, err: fmt.Errorf("line %d: %w%s", number, err, suffix)}
}

// respondAtomic writes the results of a transaction. The first failed operation, if any, determines the HTTP status.
func respondAtomic(w http.ResponseWriter, r *http.Request, lines []batchLine, resp *txn.Response) error {
	var body bytes.Buffer
	body.Grow(responseSizeHint(lines, resp))
	out := bufio.NewWriterSize(&body, 512)

	var failure *httpError
	for i := range lines {
		line := &lines[i]
		result := &resp.Results[i]
		a := record.Answer{Status: http.StatusOK}
		err := errOtherOpFailed
		if resp.Committed || result.Failed {
			err = fillAtomic(&a, line, result)
		}

		line.describe(&a, err)
		if result.Failed {
			failure = cmp.Or(failure, lineError(line.number, err, ""))
		}

		a.Write(out)
		out.WriteByte('\n')
	}
	if err := out.Flush(); err != nil {
		return err
	}

	w.Header().Set("Content-Type", ndjson)
	if failure != nil {
		failure.body = body.Bytes()
		return failure
	}
	writeValue(w, r, body.Bytes())
	return nil
}

// responseSizeHint estimates the length of a response, whose buffer would otherwise be copied several times as it grows.
func responseSizeHint(lines []batchLine, resp *txn.Response) (size int) {
	const otherMembers = 112 // bytes for the status, version and time, including the JSON names
	for i := range lines {
		size += otherMembers + len(lines[i].Key) + len(resp.Results[i].Value)
	}
	return size
}

// fillAtomic fills in the result of one operation. A missing key is never an error, because the transaction has taken
// effect.
func fillAtomic(a *record.Answer, line *batchLine, result *txn.Result) (err error) {
	switch {
	case line.Op.Kind != 0:
		err = fillWrite(a, &line.Op, &result.Outcome)
	case result.Failed:
		a.Version = uint64(result.Stamp)
		err = conditionFailed(result.Stamp)
	case line.Read:
		rec := partition.Record{Value: result.Value, Stamp: result.Stamp}
		err = fillGet(a, &partition.Result{Found: result.Existed, Record: rec, TTL: result.TTL})
	}

	if errors.Is(err, errNoValue) {
		return nil
	}
	return err
}
