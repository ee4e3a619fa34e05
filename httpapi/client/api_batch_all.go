package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"pipelinedht/httpapi/record"
)

const batchAllName = "BatchAll"

// Result is the result of one operation of [Client.BatchAll].
type Result struct {
	// Answer is the node's response to the operation. If there was none, only Key and Unknown are set.
	record.Answer
	// Err is nil if the operation succeeded. Otherwise it matches ErrCondition, ErrNotDone or ErrUnknown, like the
	// error of a single call.
	Err error
}

// BatchAll executes operations, many per request, and returns an error if any of them fails. A missing key is not a
// failure. Unlike in [Client.Atomic], each operation succeeds or fails on its own.
//
// BatchAll always returns one result per operation, in order. The error matches ErrUnknown if any write of the batch
// took effect or may do so. In that case, retry only the operations whose own Result.Err matches ErrNotDone but not
// ErrCondition. Otherwise the error matches ErrNotDone, and also ErrCondition if only conditions failed.
func (c *Client) BatchAll(ctx context.Context, operations []Op) (_ []Result, err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "batch"}).end(&err)

	results := make([]Result, 0, len(operations))
	consumed := 0
	counted := func(yield func(Op) bool) {
		for _, o := range operations {
			consumed++
			if !yield(o) {
				return
			}
		}
	}

	err = checkBatchAll(ctx, operations)
	if err == nil {
		for a, batchErr := range s.batch(ctx, counted) {
			if err = batchErr; err == nil {
				results = append(results, answeredResult(&operations[len(results)], a))
			}
		}
	}

	for i := len(results); i < len(operations); i++ {
		results = append(results, unansweredResult(&operations[i], err, i < consumed))
	}
	return results, batchError(operations, results)
}

func answeredResult(o *Op, a record.Answer) Result {
	if hasSucceeded(&a) {
		return Result{Answer: a}
	}

	failure := operationError(batchAllName, &a)
	a.Unknown = o.Op != "get" && isUnknownStatus(a.Status)
	if a.Unknown {
		failure.markUnknown("")
	}
	return Result{a, failure}
}

// unansweredResult returns the result of an operation that got no response, because the batch ended with err.
func unansweredResult(o *Op, err error, mayBeSent bool) Result {
	failure := copyError(batchAllName, err)
	failure.Unknown = failure.Unknown && mayBeSent && o.Op != "get"
	return Result{record.Answer{Key: o.Key, Unknown: failure.Unknown}, failure}
}

// batchError returns one failure in results with the outcome of the whole batch, or nil if there is no failure.
func batchError(operations []Op, results []Result) error {
	// Callers often ignore ErrCondition, so it must not hide another failure.
	first := slices.IndexFunc(results, func(r Result) bool { return r.Err != nil && !errors.Is(r.Err, ErrCondition) })
	if first < 0 {
		first = slices.IndexFunc(results, func(r Result) bool { return r.Err != nil })
	}
	if first < 0 {
		return nil
	}

	failure := copyError(batchAllName, results[first].Err)
	if results[first].Status != 0 {
		failure.Line = first + 1
		failure.Detail = fmt.Sprintf("operation %d, key %.200q: %s", failure.Line, results[first].Key, failure.Detail)
	}
	for i, r := range results {
		if operations[i].Op != "get" && !errors.Is(r.Err, ErrNotDone) {
			failure.markUnknown("part of the batch may have taken effect")
			break
		}
	}
	return failure
}

func hasSucceeded(a *record.Answer) bool {
	return a.Status == http.StatusOK || (a.Missing && a.Status == http.StatusNotFound)
}
