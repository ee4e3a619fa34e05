package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/record"
)

// maxConditionalRounds is how often a restore tries a key on a condition. The first condition may be a guess. A key that
// also fails the others changes faster than a batch takes, and would keep the restore from ever ending.
const maxConditionalRounds = 4

// replacement is a put or delete that takes effect whatever the key has.
type replacement struct {
	record.Operation
	replaces uint64 // the version that the key probably has; 0 if it is probably absent
}

// guarded returns the operation with the condition that makes a late copy of it fail: see restore_batch.go.
func (r *replacement) guarded() record.Operation {
	o := r.Operation
	if r.replaces != 0 {
		o.IfMatch = strconv.FormatUint(r.replaces, 10)
	} else {
		o.IfNoneMatch = "*"
	}
	return o
}

// replacer executes replacements, for any number of goroutines.
type replacer struct {
	// hasStalled is set after errConditionsStall. From then on all writes are blind, or each bad block would cost another wait.
	hasStalled atomic.Bool
}

// replaceAll calls done with the result of each replacement, in their order; after an error, only of some. A failed
// condition names the key's version, with which the next round tries again. A damaged key has no version to tell, so only
// a blind write can replace it.
func (r *replacer) replaceAll(ctx context.Context, stream *retrier, all []replacement, done func(*replacement, record.Answer)) (err error) {
	results := make([]record.Answer, len(all))
	pending := indexes(len(all))
	isBlind := make([]bool, len(all))
	start := time.Now()
	for round := 1; len(pending) > 0 && err == nil; round++ {
		operations := make([]record.Operation, len(pending))
		for line, i := range pending {
			operations[line] = all[i].Operation
			isBlind[i] = isBlind[i] || r.hasStalled.Load()
			if !isBlind[i] {
				operations[line] = all[i].guarded()
			}
			operations[line].TTL = ageTTL(all[i].TTL, start)
		}

		err = executeBatch(ctx, stream, operations, func(_ *batchAttempt, line int, a record.Answer) {
			i := pending[line]
			failsAtCondition := a.Status == http.StatusPreconditionFailed || isUnreadable(&a)
			if isBlind[i] || !failsAtCondition {
				results[i] = a
				return
			}

			all[i].replaces = a.Version
			isBlind[i] = round == maxConditionalRounds || isUnreadable(&a)
		})
		if errors.Is(err, errConditionsStall) {
			r.hasStalled.Store(true)
			err = nil
		}
		pending = slices.DeleteFunc(pending, func(i int) bool { return results[i].Status != 0 })
	}

	for i, a := range results {
		if a.Status != 0 {
			done(&all[i], a)
		}
	}
	return err
}

// overwriter returns the restoreFunc for Restoring.Overwrite. It guesses the versions that no listing has told: a wrong
// guess sends a value twice, while a read would fetch each one.
func (opts *Restoring) overwriter(r *replacer, clusterHasKeys bool) restoreFunc {
	return func(ctx context.Context, stream *retrier, records []savedRecord) (results []record.Answer, err error) {
		puts := make([]replacement, 0, len(records))
		for _, s := range records {
			put, isLive := s.operation("put")
			switch {
			case !isLive:
				results = opts.appendExpired(results, &s)
			case s.current != nil:
				puts = append(puts, replacement{put, s.current.version})
			case clusterHasKeys:
				puts = append(puts, replacement{put, s.Version})
			default:
				puts = append(puts, replacement{put, absent.version})
			}
		}

		err = r.replaceAll(ctx, stream, puts, func(_ *replacement, a record.Answer) { results = append(results, a) })
		return results, err
	}
}
