package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

var errStepRetry = fmt.Errorf("%w: the primary has lost its lease or its role", partition.ErrUnavailable)

// steps executes a transaction's steps. It starts all of them before waiting, so that they share an fsync.
func (ex *executor) steps(caller rpc.Caller, routes *router.Routes, steps []*txn.Step) error {
	for _, s := range steps {
		if err := routes.CheckPartitions(s.Partition); err != nil {
			return err
		}
	}

	// A remote coordinator cannot cancel a Check that waits for a locked key, so the primary ends the wait itself.
	isWaitingCheck := steps[0].Kind == txn.Check && steps[0].Wait
	if isWaitingCheck {
		ctx, cancel := context.WithTimeout(caller.Context, txn.CheckTimeout)
		defer cancel()
		caller.Context = ctx
	}

	budget := steps[0].MaxBytes // read before startStep overwrites MaxBytes
	var done sync.WaitGroup
	waiters := ex.startSteps(caller, steps, budget, &done)
	if isWaitingCheck && waiters[0] != nil { // such a Check is sent alone
		stop := context.AfterFunc(caller.Context, func() { ex.core.abandon(waiters[0]) })
		defer stop()
	}
	done.Wait()

	for i, s := range steps {
		w := waiters[i]
		switch {
		case w == nil:
		case errors.Is(w.completion.Err, replica.ErrRetry):
			s.Err = errStepRetry
		case w.completion.Err != nil:
			s.Err = w.completion.Err
		default:
			s.Reply = *w.completion.Reply
			budget -= len(s.Reply.Result.Value)
			if budget < 0 { // startSteps did not count values that came from uncommitted writes
				s.Reply = txn.Reply{Status: txn.TooLarge}
			}
		}
	}
	return nil
}

// startSteps starts each step and returns its in-flight operation, or sets the step's Err. If steps find expired
// values, it deletes those values concurrently, so that the deletes share an fsync, and then retries the steps.
func (ex *executor) startSteps(caller rpc.Caller, steps []*txn.Step, budget int, done *sync.WaitGroup) []*inflightOp {
	waiters := make([]*inflightOp, len(steps))
	var expired []int
	var deleting sync.WaitGroup
	var prefetch prefetcher
	for i, s := range steps {
		prefetch.step(len(steps)-i, func(ahead int) { ex.replicas.warm(steps[i+ahead].Partition, steps[i+ahead].Operation.Op.Key) })
		waiters[i], s.Err = ex.startStep(caller, s, &budget, done)
		if errors.Is(s.Err, replica.ErrExpired) {
			expired = append(expired, i)
			deleting.Go(func() { s.Err = ex.expirer.remove(caller.Context, s.Operation.Op.Key) })
		}
	}
	deleting.Wait()

	for _, i := range expired {
		s := steps[i]
		if s.Err == nil {
			waiters[i], s.Err = ex.startStep(caller, s, &budget, done)
		}
		if errors.Is(s.Err, replica.ErrExpired) { // the key was rewritten and has expired again
			s.Err = errBusyKey
		}
	}
	return waiters
}

// startStep reads the records that a step depends on, and passes the step to the core. A get reads at most *budget
// bytes, and subtracts its value's size from *budget. startStep returns replica.ErrExpired if the key's value must be
// deleted first.
func (ex *executor) startStep(caller rpc.Caller, s *txn.Step, budget *int, done *sync.WaitGroup) (*inflightOp, error) {
	if err := ex.checkServed(s.Partition); err != nil {
		return nil, err
	}
	if s.Operation.Get {
		s.MaxBytes = *budget
	}

	var renewed renewedValue
	defer renewed.release(ex.replies) // once the core has the value, it counts as in flight
	for range maxAttempts {
		lookups, err := ex.readForStep(s)
		if err == nil && lookups.Key.Record.LeftOut != 0 && s.Operation.Op.Kind == partition.OpRenew {
			err = renewed.load(ex, caller, s.Partition, s.Operation.Op.Key, &lookups.Key)
		}
		if err != nil {
			return nil, err
		}

		w, err := ex.core.step(caller, s, lookups, &ex.replicas.states[s.Partition].clearTerm, done)
		if errors.Is(err, replica.ErrNeedRecord) {
			continue // the partition was written meanwhile
		}

		if s.Operation.Get && !errors.Is(err, replica.ErrExpired) {
			*budget -= len(lookups.Key.Record.Value)
		}
		return w, err
	}
	return nil, errBusyKey
}

// readForStep reads the key's record and the receipt, if the step needs them.
func (ex *executor) readForStep(s *txn.Step) (lookups replica.StepLookups, err error) {
	if s.Kind == txn.Resolve {
		return lookups, nil
	}

	op := &s.Operation.Op
	switch {
	case !s.HasKey():
	case s.Operation.Get:
		lookups.Key, err = ex.readValue(s.Partition, op.Key, s.MaxBytes)
	case op.NeedsRecord() || op.TTL != 0:
		lookups.Key, err = ex.readForWrite(s.Partition, op)
	}

	if err == nil && s.LooksUpReceipt() {
		lookups.Receipt, err = ex.readValue(s.Partition, s.Attempt.Receipt.ReceiptKey(), math.MaxInt)
	}
	return lookups, err
}

// readValue reads a key's current record for the core to evaluate a step. It includes a copy of the value, unless the
// value is longer than maxBytes.
func (ex *executor) readValue(p partition.ID, key []byte, maxBytes int) (replica.Lookup, error) {
	seen := replica.Lookup{Read: true}
	err := ex.core.query(func(core *replica.Node) error {
		seen.Applied = core.Applied(p)
		return nil
	})
	if err != nil {
		return seen, err
	}

	res, err := ex.replicas.get(p, key, maxBytes) // a tombstone reads as not found, which is correct for a get
	if err == nil {
		err = res.LeaveOut(maxBytes)
	}

	seen.Found, seen.Record = res.Found, res.Record
	seen.Record.Value = bytes.Clone(res.Record.Value)
	return seen, errors.Join(err, res.Close())
}

// oldestIntents reports the deadline of the oldest intent in each requested partition. The receipt sweep uses the
// deadlines to keep the receipts that an intent may still need.
func (ex *executor) oldestIntents(routes *router.Routes, req *rpc.OldestIntents) error {
	if err := routes.CheckPartitions(req.Partitions...); err != nil {
		return err
	}
	req.Deadlines = make([]partition.Time, len(req.Partitions))
	now := ex.core.clock()
	return ex.core.query(func(core *replica.Node) error {
		for i, p := range req.Partitions {
			req.Deadlines[i], _ = core.OldestIntent(p, routes.Rows[p].Term, now) // the deadline is 0 after an error
		}
		return nil
	})
}
