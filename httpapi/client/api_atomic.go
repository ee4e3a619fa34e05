package client

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"

	"pipelinedht/httpapi/internal/raw"
	"pipelinedht/httpapi/record"
)

const atomicQuery = "atomic"

// CheckError says which operation of a transaction failed its condition or bound. Nothing took effect. It matches
// ErrCondition, and wraps an *Error.
type CheckError struct {
	Line    int // the position of the operation, from 1
	Key     string
	Version Version // the key's current version; 0 if it does not exist
	Counter int64   // the counter's value, if the operation is an add that would pass its bound

	err *Error
}

func (e *CheckError) Error() string { return e.err.Error() }

// Unwrap returns the *Error of the request.
func (e *CheckError) Unwrap() error { return e.err }

// Atomic executes up to 128 operations on distinct keys as one transaction: either all take effect, or none does. It
// returns one result per operation. Build the operations with [OpGet], [OpPut], [OpDelete], [OpAdd] and [OpCheck].
//
// If a condition or bound fails, the error is a *CheckError. In that case, or if an add finds a value that is not a
// number, Atomic returns the results along with the error, and the operations that did not fail have status 424. The
// other errors are ErrNotDone and ErrUnknown.
func (c *Client) Atomic(ctx context.Context, operations []Op) (_ []record.Answer, err error) {
	if len(operations) == 0 {
		return nil, nil
	}
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "atomic"}).end(&err)

	for i := range operations {
		if err := checkOperation("Atomic", &operations[i]); err != nil {
			return nil, err
		}
	}

	var answers []record.Answer
	txn := s.atomicCall(operations)
	txn.scratch = newScratchBuffer()
	defer txn.scratch.release()
	txn.parseOutcome = func(body []byte) (err error) {
		if answers, err = parseAnswers(body, operations); err != nil {
			return txn.fail(err, true)
		}
		return txn.failedOperation(answers)
	}

	_, _, err = s.fetchIdempotently(ctx, txn)
	return answers, err
}

func (s session) atomicCall(operations []record.Operation) call {
	txn := linesCall(operations)
	txn.query = atomicQuery
	txn.txnKeys = make([]string, len(operations))
	for i := range operations {
		txn.txnKeys[i] = operations[i].Key
	}

	txn.routeKey = s.routeKey(txn.txnKeys)
	txn.hasShortResponse = hasShortResponse(operations)
	return txn
}

func (c *call) isAtomic() bool { return c.query == atomicQuery }

// isAborted reports whether resp says that the transaction was aborted because one of its operations failed.
func (c *call) isAborted(resp *http.Response) bool {
	return c.isAtomic() && (resp.StatusCode == http.StatusPreconditionFailed || resp.StatusCode == http.StatusConflict)
}

// linesCall returns a request whose body has one NDJSON line per operation.
func linesCall(operations []record.Operation) call {
	var body bytes.Buffer
	out := bufio.NewWriterSize(&body, 128)
	for _, o := range operations {
		writeLine(out, o)
	}

	header := http.Header{"Content-Type": {ndjson}}
	if hasGet(operations) {
		header.Set("Accept", acceptRaw)
	}
	return call{
		method: http.MethodPost, path: "/db", header: header, body: body.Bytes(),
		readOnly: !slices.ContainsFunc(operations, func(o record.Operation) bool { return o.Op != "get" && o.Op != "check" }),
	}
}

func hasGet(operations []record.Operation) bool {
	return slices.ContainsFunc(operations, func(o record.Operation) bool { return o.Op == "get" })
}

// parseAnswers parses a whole response, which must have one result for each operation.
func parseAnswers(body []byte, operations []record.Operation) ([]record.Answer, error) {
	answers := make([]record.Answer, len(operations))
	for i := range answers {
		if len(body) == 0 {
			return nil, fmt.Errorf("cannot read the response: it has %d lines for %d operations", i, len(operations))
		}

		var item []byte
		var err error
		item, body = raw.Cut(body)
		if answers[i], err = raw.ParseAnswer(item); err != nil {
			return nil, fmt.Errorf("cannot read the response: %w", err)
		}
		answers[i].Key = operations[i].Key
	}

	if len(body) > 0 {
		return nil, fmt.Errorf("cannot read the response: it has too many lines for %d operations", len(operations))
	}
	return answers, nil
}

// failedOperation returns the error of the first operation that has failed, or nil.
func (c *call) failedOperation(answers []record.Answer) error {
	for i, a := range answers {
		if hasSucceeded(&a) || a.Status == http.StatusFailedDependency {
			continue
		}

		err := operationError(c.name(), &a)
		err.Line = i + 1
		err.Detail = fmt.Sprintf("line %d, key %.200q: %s", err.Line, a.Key, a.Detail)
		if a.Status == http.StatusPreconditionFailed {
			return &CheckError{Line: i + 1, Key: a.Key, Version: err.Version, Counter: err.Counter, err: err}
		}
		return err
	}
	return nil
}
