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

// POST /db?atomic executes the lines of a batch as one transaction. Unlike a batch, it reads the whole body first, and
// one bad line refuses the request. The response has one result for each line if the transaction was decided, and is an
// ordinary error otherwise.

// maxAtomicBody bounds the intents of one transaction, which primaries hold in memory.
const maxAtomicBody = 1 << 20

var errOtherLineFailed = httpErrorf(http.StatusFailedDependency, "another line has failed: nothing was changed")

// serveAtomic handles a transaction.
func (s *batchHandler) serveAtomic(w http.ResponseWriter, r *http.Request, parser lineParser) error {
	idempotency, err := parseIdempotency(r.Header) // ?atomic never ignored the header, so a bad one can be refused
	if err != nil {
		return err
	}
	for _, name := range []string{"If-Match", "If-None-Match", "If-Unmodified-Since", "Dht-Ttl"} {
		if r.Header[name] != nil { // to ignore it would write without the condition, or for ever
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

// parseTransaction returns the transaction in a body, and its lines. Its error names the first line that is refused.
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
		case line.Op.Condition.Always() && record.HasEmptyCondition(text): // a batch has always executed such a line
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

// lineError makes the error of one line that of its whole transaction. suffix ends its text.
func lineError(number int, err error, suffix string) *httpError {
	p := problemOf(err)
	return &httpError{status: p.Status, code: p.Code, line: number, err: fmt.Errorf("line %d: %w%s", number, err, suffix)}
}

// respondAtomic writes the results of a transaction. If lines have failed, the first one gives the response its status.
func respondAtomic(w http.ResponseWriter, r *http.Request, lines []batchLine, resp *txn.Response) error {
	var body bytes.Buffer
	body.Grow(responseSizeHint(lines, resp))
	out := bufio.NewWriterSize(&body, 512)

	var failure *httpError
	for i := range lines {
		line := &lines[i]
		result := &resp.Results[i]
		a := record.Answer{Status: http.StatusOK}
		err := errOtherLineFailed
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
	const otherMembers = 112 // status, version and time, with all names
	for i := range lines {
		size += otherMembers + len(lines[i].Key) + len(resp.Results[i].Value)
	}
	return size
}

// fillAtomic fills in the result of a line. A missing key is never an error, because the transaction has taken effect.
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
