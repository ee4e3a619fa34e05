package kv

import (
	"cmp"
	"context"
	"errors"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/txn"
)

// Transactions queue for a hot key at its primary, where no Budget sees them wait. So all of them together take at most
// half of Limits.Requests, by maxTransactionSlots, and their gets half of Limits.LargeBytes, by Service.readers.
const maxTransactionSlots = 2

// Transaction is a set of operations on distinct keys that take effect together, or not at all. A protocol adds them one
// by one, so that an error belongs to one of them.
type Transaction struct {
	service *Service
	caller  Caller
	lines   []txn.Line
	keys    map[string]bool
}

// NewTransaction returns an empty Transaction, with room for that many operations.
func (s *Service) NewTransaction(c Caller, capacity int) *Transaction {
	return &Transaction{service: s, caller: c, lines: make([]txn.Line, 0, capacity), keys: make(map[string]bool, capacity)}
}

// Add adds a put, add, delete or read, which may have a condition too. An operation that has neither a Kind nor Read
// is a check of its condition. The protocol holds a Reservation for large values.
func (t *Transaction) Add(op *BatchOp) error {
	s := t.service
	need := WriteKeys
	switch kind := op.Op.Kind; {
	case len(t.lines) == txn.MaxLines:
		return errorf(TooLarge, "a transaction has at most %d operations", txn.MaxLines)
	case t.keys[op.Key]:
		return errorf(Invalid, "the key %q occurs twice: put its condition into its other operation", excerpt.Of(op.Key))
	case kind == 0 && !op.Read && op.Op.Condition.Always():
		return errorf(Invalid, "a check needs a condition: if-match or if-none-match")
	case kind == 0:
		need = ReadKeys
	case kind != partition.OpPut && kind != partition.OpAdd && kind != partition.OpDelete:
		return errorf(Invalid, "a transaction can check, get, put, add and delete")
	}

	// Even a read may write an intent, so the limit of new keys applies to all.
	if err := cmp.Or(CheckKey(op.Key, true), s.checkArguments(op), s.Authorize(t.caller, need, op.Key)); err != nil {
		return err
	}

	line := txn.Line{Op: op.Op, Get: op.Read}
	line.Op.Key = []byte(op.Key)
	if op.Op.Kind == partition.OpPut {
		line.Op.Value = op.Content.Value()
	}
	t.lines = append(t.lines, line)
	t.keys[op.Key] = true
	return nil
}

// Commit executes the operations. A condition that does not hold is no error, but a response that is not Committed.
// idempotencyKey may be empty. The values in the response count towards memory, which the caller releases.
func (t *Transaction) Commit(ctx context.Context, idempotencyKey string, memory *Reservation) (txn.Response, error) {
	s := t.service
	if len(t.lines) == 0 {
		return txn.Response{}, errorf(Invalid, "the transaction has no operations")
	}

	reads := false
	for _, line := range t.lines {
		s.hot.record(string(line.Op.Key))
		reads = reads || line.Get
	}

	slot, err := s.transactions.Admit(ctx, 1)
	if err != nil {
		return txn.Response{}, err
	}
	defer slot.Release()

	if reads { // each takes memory for its results, and all together at most half of that for large values
		reader, err := s.readers.Admit(ctx, 1)
		if err != nil {
			return txn.Response{}, err
		}
		defer reader.Release()
		if err := memory.Grow(ctx, min(txn.MaxReadBytes, s.limits.LargeBytes/2)); err != nil {
			return txn.Response{}, err
		}
	}

	return s.transact(ctx, &txn.Request{Lines: t.lines, IdempotencyKey: idempotencyKey, Client: s.NameOf(t.caller)})
}

var errNoTransactor = errorf(Unsupported, "this server has no transactions and no idempotency keys")

// transact is Transactor.Transact within Limits.Requests.
func (s *Service) transact(ctx context.Context, req *txn.Request) (txn.Response, error) {
	table, ok := s.table.(Transactor)
	if !ok {
		return txn.Response{}, errNoTransactor
	}

	slots, err := s.requests.Admit(ctx, min(s.slotsFor(len(req.Lines)), maxTransactionSlots))
	if err != nil {
		return txn.Response{}, err
	}
	defer slots.Release()

	resp, err := table.Transact(ctx, req)
	switch {
	case errors.Is(err, txn.ErrIdempotencyKeyReused):
		err = &Error{Code: IdempotencyKeyReused, Err: err}
	case errors.Is(err, txn.ErrReadTooLarge):
		err = &Error{Code: TooLarge, Err: err}
	case err != nil && !errors.Is(err, txn.ErrNoReceipt):
		err = writeError(err)
	}
	return resp, err
}

// writeResultOf returns the result of a transaction's first line, which has its lowest key.
func writeResultOf(resp *txn.Response, err error) WriteResult {
	result := WriteResult{Info: resp.Info, Repeated: resp.Repeated}
	if err == nil {
		result.Outcome = resp.Results[0].Outcome
	}
	return result
}
