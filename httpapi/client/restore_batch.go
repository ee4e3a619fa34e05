package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
)

// A restore fails over, so a node that it has left may execute a batch much later, as when it thaws. Receipts would
// double the writes, and last only for minutes. Instead, each line limits what its late copy can do:
//
//	line                                      its late copy
//	a put or delete of a certain version      Fails, because the restore has replaced that version.
//	"restore", or a put of an absent key      Loses to any later value, but brings back a key that was deleted since.
//	a put or delete without a condition       Undoes later writes. This is the last resort for a key that keeps changing.
//
// The command line warns of the last two.

// batchAttempt is one attempt of executeBatch.
type batchAttempt struct {
	ctx     context.Context
	node    *attempt
	start   time.Time
	isRetry bool // its operations were sent before, and may have taken effect
}

// executeBatch calls done with the index and the result of each operation; after an error, only of some. It retries
// operations whose outcome is unknown or that no node could execute.
func executeBatch(ctx context.Context, stream *retrier, operations []record.Operation, done func(*batchAttempt, int, record.Answer)) error {
	if len(operations) == 0 {
		return nil
	}

	pending := indexes(len(operations)) // of those without a result
	start := time.Now()
	requests := func(yield func(record.Operation) bool) {
		for _, i := range pending {
			o := operations[i]
			o.TTL = ageTTL(o.TTL, start)
			if !yield(o) {
				return
			}
		}
	}

	isRetry := false
	return stream.run(ctx, func(ctx context.Context, node *attempt) (lastErr error) {
		ctx, idle := withIdleTimeout(ctx, idleTimeout)
		defer idle.stop()
		attempt := &batchAttempt{ctx, node, time.Now(), isRetry}
		isRetry = true

		var retries []int
		received := 0
		for a, err := range node.batch(ctx, requests) {
			idle.Reset(idleTimeout)
			if err != nil {
				lastErr = err
				for _, i := range pending[received:] {
					attempt.observeFailure(&operations[i], err)
				}
				break
			}

			if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
				lastErr = lineError("POST /db", &a)
				attempt.observeFailure(&operations[pending[received]], lastErr)
				retries = append(retries, pending[received])
			} else {
				done(attempt, pending[received], a)
			}
			received++
		}

		if received > len(retries) {
			stream.recordProgress(ctx)
		}
		pending = append(retries, pending[received:]...)
		return lastErr
	})
}

// observeFailure tells the restore's observer, if there is one, of an operation that has got no result.
func (a *batchAttempt) observeFailure(o *record.Operation, err error) {
	observer := private.RestoreObserverOf(a.ctx)
	if observer == nil || errors.Is(err, context.Canceled) {
		return
	}

	if hasCode(err, errcode.NoSpace) {
		observer.AwaitsSpace(err)
	}
	if errors.Is(err, ErrUnknown) || statusOf(err) == http.StatusGatewayTimeout {
		observer.Abandoned(a.node.node.address, lateHarm(o))
	}
}

// lateHarm is the table at the top of this file.
func lateHarm(o *record.Operation) private.LateHarm {
	switch {
	case o.Op == "get", o.IfMatch != "":
		return private.Harmless
	case o.Op == "restore", o.IfNoneMatch != "":
		return private.Resurrects
	}
	return private.Overwrites
}

// ageTTL returns what is left of a TTL that began at start, because an outage must not prolong a key's life.
func ageTTL(ttl time.Duration, start time.Time) time.Duration {
	if ttl <= time.Second {
		return ttl
	}
	return max(ttl-time.Since(start), time.Second)
}

// keyOperation returns an operation that needs only a key.
func keyOperation(op, key string) record.Operation {
	return record.Operation{Op: op, Record: record.Record{Key: key}}
}

// indexes returns the numbers from 0 to n-1.
func indexes(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}
