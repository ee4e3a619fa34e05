package host

import (
	"cmp"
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
	return ex.awaitIntents(caller, routes, p, keyRange{key, append(key[:len(key):len(key)], 0)})
}

// awaitIntents is the barrier for a range of keys in a partition.
func (ex *executor) awaitIntents(caller rpc.Caller, routes *router.Routes, p partition.ID, keys keyRange) error {
	var waiters []*inflightOp
	err := ex.core.query(func(core *replica.Node) error {
		locked, err := ex.lockedKeys(core, routes, p, keys)
		for _, key := range locked {
			waiters = append(waiters, ex.enqueueAtBarrier(core, caller, routes, p, key))
		}
		return err
	})

	for _, w := range waiters {
		_, waitErr := w.wait()
		err = cmp.Or(err, waitErr)
	}
	return barrierError(err)
}

// lockedKeys returns the keys of a range that may have to wait at the barrier.
func (ex *executor) lockedKeys(core *replica.Node, routes *router.Routes, p partition.ID, keys keyRange) ([][]byte, error) {
	term := routes.Table[p].Term
	isClear, err := core.IsClear(p, term)
	if isClear {
		ex.replicas.states[p].clearTerm.Store(uint64(term))
	}
	if isClear || err != nil {
		return nil, err
	}
	return core.Locked(p, keys.from, keys.to), nil
}

// enqueueAtBarrier returns an operation that finishes when a key has passed the barrier, or cannot. That may be at once.
func (ex *executor) enqueueAtBarrier(core *replica.Node, caller rpc.Caller, routes *router.Routes, p partition.ID, key []byte) *inflightOp {
	if _, err := core.IsClear(p, routes.Table[p].Term); err != nil {
		return finishedOp(err)
	}
	w, err := ex.core.inflight.admit(caller, p, len(key), false, noStep)
	if err != nil {
		return finishedOp(err)
	}

	waits, err := core.AwaitIntent(w.ticket, p, key)
	if !waits {
		return finishedOp(err)
	}
	ex.core.inflight.add(w, new(sync.WaitGroup))
	return w
}

func finishedOp(err error) *inflightOp {
	return &inflightOp{finished: true, done: new(sync.WaitGroup), completion: replica.Completion{Err: err}}
}

// barrierError turns the core's request to start over into an error that a router retries.
func barrierError(err error) error {
	if errors.Is(err, replica.ErrRetry) {
		return errStepRetry
	}
	return err
}
