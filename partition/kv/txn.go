package kv

import (
	"cmp"
	"context"
	"errors"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/txn"
)

// maxTransactionSlots is the most slots of Limits.Requests that one transaction uses. Transactions queue for a hot key
// at its primary, where admission control cannot see or shed them. This cap and Service.transactions therefore limit
// them to half of the slots for one hot key, and five eighths in all. Service.readers limits their gets to the same shares
// of Limits.LargeBytes, except on a large node, where Service.results is a separate budget.
const maxTransactionSlots = 2

// runningLineBytes is the memory that each operation of a running transaction takes at its coordinator and its primary,
// besides its key and value.
const runningLineBytes = 2 << 10

// Transaction is a set of operations on distinct keys that take effect together or not at all. Operations are added one
// at a time, so that a validation error identifies its operation.
type Transaction struct {
	service *Service
	caller  Caller
	lines   []txn.Line
	keys    map[string]bool
	bytes   int // of all keys and values

	parsed  *admission.Hold   // of Service.lines; nil if there is none
	slot    admission.KeyHold // of Service.transactions
	hasSlot bool
	slotErr error // why there is no slot
}

// NewTransaction returns an empty Transaction with space preallocated for capacity operations.
func (s *Service) NewTransaction(c Caller, capacity int) *Transaction {
	t := &Transaction{service: s, caller: c}
	t.Reset(capacity)
	return t
}

// Reset removes all operations, and preallocates space for capacity new ones.
func (t *Transaction) Reset(capacity int) {
	t.lines, t.keys, t.bytes = make([]txn.Line, 0, capacity), make(map[string]bool, capacity), 0
}

// Add appends a put, add, delete or read, each of which may have a condition. An operation with neither Kind nor Read
// set only checks its condition. The caller must hold a Reservation for large values.
func (t *Transaction) Add(op *BatchOp) error {
	s := t.service
	need := WriteKeys
	switch kind := op.Op.Kind; {
	case len(t.lines) == txn.MaxLines:
		return errorf(TooLarge, "a transaction may have at most %d operations", txn.MaxLines)
	case t.keys[op.Key]:
		return errorf(Invalid, "the key %q occurs twice: a transaction allows one operation per key, which may have a condition", excerpt.Of(op.Key))
	case kind == 0 && !op.Read && op.Op.Condition.Always():
		return errorf(Invalid, "a check needs a condition: if-match or if-none-match")
	case kind == 0:
		need = ReadKeys
	case kind != partition.OpPut && kind != partition.OpAdd && kind != partition.OpDelete:
		return errorf(Invalid, "a transaction can check, get, put, add and delete")
	}

	// Even a read may store an intent (a lock on the key), so the length limit for new keys applies to every operation.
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
	t.bytes += len(line.Op.Key) + len(line.Op.Value)
	return nil
}

// ReserveLines waits until the transaction may hold a body and its parsed lines of the given size. A server calls it
// before it reads the body, and must then call Close. The memory is released once the transaction has a slot, which covers
// it from then on.
func (t *Transaction) ReserveLines(ctx context.Context, bytes int) (err error) {
	if units := t.service.lineUnits(bytes); units > 0 {
		t.parsed, err = t.service.lines.Admit(ctx, units)
	}
	return err
}

// MayJoinBacklog reports whether the transaction has reserved lines, and might keep them while it queues for a hot key.
// A long backlog would then take all the memory for lines. The server must prevent that with AwaitSlot.
func (t *Transaction) MayJoinBacklog() bool {
	return t.parsed != nil && t.service.transactions.HasBacklog()
}

// AwaitSlot removes all operations and releases their memory, and then waits for the slot that they need. The server must
// add the same operations again before it calls Commit, which reports any error.
func (t *Transaction) AwaitSlot(ctx context.Context) {
	keys, bytes := t.keyNames(), t.bytes
	t.Reset(0)
	t.releaseLines()
	t.admit(ctx, keys, bytes)
}

func (t *Transaction) releaseLines() {
	t.parsed.Release()
	t.parsed = nil
}

func (t *Transaction) keyNames() []string {
	keys := make([]string, len(t.lines))
	for i := range t.lines {
		keys[i] = string(t.lines[i].Op.Key)
	}
	return keys
}

func (t *Transaction) admit(ctx context.Context, keys []string, bytes int) {
	if !t.hasSlot && t.slotErr == nil {
		t.slot, t.slotErr = t.service.transactions.AdmitSlots(ctx, keys, t.service.transactionSlots(len(keys), bytes))
		t.hasSlot = t.slotErr == nil
	}
	t.releaseLines()
}

// transactionSlots returns how many slots of Service.transactions a transaction needs, so that all running transactions
// take at most a quarter of Limits.LargeBytes. With the default limits, each needs one. Beyond SmallValue, the bytes of
// its keys and values are charged as a large value.
func (s *Service) transactionSlots(lines, bytes int) int {
	slots := max(s.limits.Requests/4*5/4/s.scale.Work, 1)
	slotBytes := max(s.limits.LargeBytes/4/slots, SmallValue)
	return 1 + (lines*runningLineBytes+2*min(bytes, SmallValue))/slotBytes
}

// Close releases what ReserveLines and AwaitSlot have acquired, unless Commit has done so.
func (t *Transaction) Close() {
	t.releaseLines()
	if t.hasSlot {
		t.slot.Release()
		t.hasSlot = false
	}
}

// Commit executes the operations. A failed condition is not an error; the response then has Committed set to false.
// idempotencyKey may be empty. Commit grows memory to cover the values in the response, and the caller must release it.
func (t *Transaction) Commit(ctx context.Context, idempotencyKey string, memory *Reservation) (txn.Response, error) {
	s := t.service
	if len(t.lines) == 0 {
		return txn.Response{}, errorf(Invalid, "the transaction has no operations")
	}

	keys := t.keyNames()
	reads := false
	for i, line := range t.lines {
		s.hot.record(keys[i])
		reads = reads || line.Get
	}

	t.admit(ctx, keys, t.bytes)
	if t.slotErr != nil {
		return txn.Response{}, t.slotErr
	}
	defer t.Close()

	if reads { // reserve memory for the results; s.readers caps the total
		reader, err := s.readers.Admit(ctx, keys)
		if err != nil {
			return txn.Response{}, err
		}
		defer reader.Release()
		if err := memory.growFrom(ctx, s.results, min(txn.MaxReadBytes, s.limits.LargeBytes/2)); err != nil {
			return txn.Response{}, err
		}
	}

	return s.transact(ctx, &txn.Request{Lines: t.lines, IdempotencyKey: idempotencyKey, Client: s.NameOf(t.caller)})
}

var errNoTransactor = errorf(Unsupported, "this server does not support transactions or idempotency keys")

// transact calls Transactor.Transact while holding slots of Limits.Requests.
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

// writeResultOf returns the result of a transaction's first operation. That operation must have the lowest key, which
// is the key that resp.Info describes.
func writeResultOf(resp *txn.Response, err error) WriteResult {
	result := WriteResult{Info: resp.Info, Repeated: resp.Repeated}
	if err == nil {
		result.Outcome = resp.Results[0].Outcome
	}
	return result
}
