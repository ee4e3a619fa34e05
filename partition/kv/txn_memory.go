package kv

import (
	"context"

	"pipelinedht/partition/admission"
	"pipelinedht/partition/txn"
)

// This file charges a transaction to the budget for lines, and gets it a slot of Service.transactions.

const (
	// maxFreeBody is the size in bytes up to which the limit on connections covers a transaction that waits for a slot.
	maxFreeBody = 4 << 10
	// transactionLineBytes is the memory that each operation of a running transaction takes, besides its key and value.
	transactionLineBytes = 2 << 10
)

// transactionBytes returns the memory of a running transaction. Text beyond SmallValue is charged as a large value.
func transactionBytes(lines, textBytes int) int {
	return lines*transactionLineBytes + 2*min(textBytes, SmallValue)
}

// ReserveLines waits until the node has memory for a transaction whose body has the given length, which is negative if it
// is unknown. A server calls it before it reads the body, and must then call Close. Commit gives back what the operations
// do not need.
func (t *Transaction) ReserveLines(ctx context.Context, length int) (err error) {
	if length < 0 {
		length = SmallValue
	}
	if length > maxFreeBody {
		t.parsed, err = t.service.lines.Admit(ctx, t.service.lineUnits(transactionBytes(txn.MaxLines, length)))
	}
	return err
}

// MayJoinBacklog reports whether the transaction has reserved memory, and might queue for a hot key. A backlog must not
// take that memory from others, so the server must then call AwaitSlot before Commit.
func (t *Transaction) MayJoinBacklog() bool {
	return t.parsed != nil && t.service.transactions.HasBacklog()
}

// AwaitSlot removes all operations, and waits for the slot that they need. Meanwhile the transaction is charged only for
// its text, and can be shed. The server must add the same operations again before it calls Commit, which reports any error.
func (t *Transaction) AwaitSlot(ctx context.Context) {
	keys := t.keyNames()
	t.parsed.Shrink(min(t.bytes, SmallValue))
	t.Reset(0)

	ctx, endWait := admission.Waiting(ctx)
	defer endWait()
	t.admit(ctx, keys)
}

// admit acquires a slot, unless AwaitSlot has tried to.
func (t *Transaction) admit(ctx context.Context, keys []string) {
	if t.hasSlot || t.slotErr != nil {
		return
	}
	t.slot, t.slotErr = t.service.transactions.Admit(ctx, keys)
	t.hasSlot = t.slotErr == nil

	// A transaction that queues at a hot key's primary cannot be shed. The few slots for hot keys limit its memory instead.
	if t.slot.IsContended() {
		t.releaseLines()
	}
}

func (t *Transaction) releaseLines() {
	t.parsed.Release()
	t.parsed = nil
}

// Close releases the transaction's memory and slot, unless Commit has done so.
func (t *Transaction) Close() {
	t.releaseLines()
	if t.hasSlot {
		t.slot.Release()
		t.hasSlot = false
	}
}
