package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// A restore fails over, so a node that it has left may execute a batch much later, as when it thaws. Receipts would
// double the writes, and last only for minutes. Instead, each line limits what its late copy can do:
//
//	line                                      its late copy
//	a put or delete of a certain version      Fails, because the restore has replaced that version.
//	"restore", or a put of an absent key      Loses to any later value, but brings back a key that was deleted since.
//	a put or delete without a condition       Undoes later writes. The last resort, for a key that is damaged or keeps changing.
//
// The command line warns of the last two.

// reportsDamageLevel is the feature level from which all nodes refuse to read a damaged key at once. An older one retries
// for longer than idleTimeout, and holds back the results of the other lines meanwhile.
const reportsDamageLevel partition.Level = 9

// errConditionsStall ends a batch whose lines may succeed only without their conditions.
var errConditionsStall = errors.New("an older node does not evaluate the conditions")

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
	return stream.run(ctx, func(attemptCtx context.Context, node *attempt) (lastErr error) {
		ctx, idle := withIdleTimeout(attemptCtx, idleTimeout)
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

			hasFailed := a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest
			if hasFailed && !isUnreadable(&a) {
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
		if errors.Is(lastErr, errIdle) && slices.ContainsFunc(operations, hasCondition) && mayWaitAtDamage(attemptCtx, node) {
			return errConditionsStall
		}
		return lastErr
	})
}

func hasCondition(o record.Operation) bool { return o.IfMatch != "" || o.IfNoneMatch != "" }

// mayWaitAtDamage reports whether damage may be why a node has not responded to a batch. One that is frozen or cut off
// is not ready, and there the conditions are needed most.
func mayWaitAtDamage(ctx context.Context, node *attempt) bool {
	if l := node.cluster.layout.Load(); l != nil && l.level >= reportsDamageLevel {
		return false
	}
	_, err := node.probeReady(ctx, lookupTimeout)
	return err == nil
}

// isUnreadable reports whether a line has failed at damage that no replica could make up for. A retry would only hold up
// the other keys. It has no error code of its own.
func isUnreadable(a *record.Answer) bool {
	return a.Status == http.StatusServiceUnavailable && strings.Contains(a.Detail, partition.ErrDamaged.Error())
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
