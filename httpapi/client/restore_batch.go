package client

import (
	"context"
	"net/http"
	"time"

	"pipelinedht/httpapi/record"
)

// batchAttempt is one attempt of executeBatch.
type batchAttempt struct {
	ctx     context.Context
	node    *attempt
	start   time.Time
	isRetry bool // its operations were sent before, and may have taken effect
}

// executeBatch calls done with the index and the result of each operation; after an error, only of some. It retries
// operations whose outcome is unknown or that no node could execute. That is safe because a restore is idempotent.
func executeBatch(ctx context.Context, stream *retrier, operations []record.Operation, done func(*batchAttempt, int, record.Answer)) error {
	if len(operations) == 0 {
		return nil
	}

	pending := make([]int, len(operations)) // the indexes of those without a result
	for i := range pending {
		pending[i] = i
	}

	start := time.Now()
	requests := func(yield func(record.Operation) bool) {
		for _, i := range pending {
			o := operations[i]
			if o.TTL > time.Second { // an outage must not prolong a key's life
				o.TTL = max(o.TTL-time.Since(start), time.Second)
			}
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
				break
			}

			if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
				lastErr = lineError("POST /db", &a)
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

// keyOperation returns an operation that needs only a key.
func keyOperation(op, key string) record.Operation {
	return record.Operation{Op: op, Record: record.Record{Key: key}}
}
