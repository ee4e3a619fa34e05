package host

import (
	"errors"
	"sync"
	"sync/atomic"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// Before a read of the store, a reader waits for the intents on its keys: see txn_barrier.go in package replica.

// clearTerm is the term in which the core has last found a partition without intents, or 0 if there was a Prepare since.
// It changes under lockedCore.mu. So where no transaction is at work, the barrier costs a read one atomic load.
type clearTerm struct{ atomic.Uint64 }

// isClear reports whether reads of a partition need no barrier.
func (ex *executor) isClear(routes *router.Routes, p partition.ID) bool {
	return ex.replicas.states[p].clearTerm.Load() == uint64(routes.Table[p].Term)
}

// awaitIntent is the barrier for one key.
func (ex *executor) awaitIntent(caller rpc.Caller, routes *router.Routes, p partition.ID, key []byte) error {
	if ex.isClear(routes, p) {
		return nil
	}
	return ex.awaitIntents(caller, routes, []partition.ID{p}, keyRange{key, append(key[:len(key):len(key)], 0)})[p]
}

// partitionErrors says why some partitions cannot be read. It is nil until there is an error.
type partitionErrors map[partition.ID]error

// add records err, unless it is nil.
func (errs *partitionErrors) add(p partition.ID, err error) {
	if err == nil {
		return
	}
	if *errs == nil {
		*errs = make(partitionErrors)
	}
	(*errs)[p] = err
}

// awaitIntents is the barrier for a range of keys in some partitions. It returns the errors by partition.
func (ex *executor) awaitIntents(caller rpc.Caller, routes *router.Routes, partitions []partition.ID, keys keyRange) (errs partitionErrors) {
	var done sync.WaitGroup
	var waiters []*inflightOp
	for _, p := range partitions {
		if ex.isClear(routes, p) {
			continue
		}

		err := ex.core.query(func(core *replica.Node) error {
			term := routes.Table[p].Term
			isClear, err := core.IsClear(p, term)
			if isClear {
				ex.replicas.states[p].clearTerm.Store(uint64(term))
			}
			if isClear || err != nil {
				return err
			}

			for _, key := range core.Locked(p, keys.from, keys.to) {
				w, err := ex.core.inflight.admit(caller, p, len(key), false)
				if err != nil {
					return err
				}

				waits, err := core.AwaitIntent(w.ticket, p, key)
				if err != nil {
					return err
				}
				if waits {
					ex.core.inflight.add(w, &done)
					waiters = append(waiters, w)
				}
			}
			return nil
		})
		errs.add(p, err)
	}

	done.Wait()
	for _, w := range waiters {
		if errors.Is(w.completion.Err, replica.ErrRetry) {
			errs.add(w.partition, errStepRetry)
		} else {
			errs.add(w.partition, w.completion.Err)
		}
	}
	return errs
}
