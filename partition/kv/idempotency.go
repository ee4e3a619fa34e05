package kv

import (
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// Idempotency makes a write safe to retry: a retry with the same idempotency key has no effect,
// and gets the first response.
type Idempotency struct {
	Key string // empty: none
	// Required refuses a write for which Key cannot be honoured. Otherwise the write is executed without it, as by
	// releases that did not know idempotency keys.
	Required bool
}

// maxIdempotentWait is well below txn.RetryWindow. A copy that waited for longer could outlast the receipt of another.
const maxIdempotentWait = time.Minute

// writeIdempotent executes a write as a transaction of one operation. honoured is false if nothing was tried.
func (k *Key) writeIdempotent(ctx context.Context, op *partition.Op, opts *WriteOptions) (result WriteResult, honoured bool, err error) {
	waits := opts.Poll != nil && writeWait(op) != nil
	switch {
	case opts.LockID != "":
		return result, false, cannotHonour("a write that names a lock")
	case (waits || op.Kind == partition.OpRenew) && !opts.Idempotency.Required:
		// Releases up to 0.19.0 ignore the key of these writes, so a program may send the same one with each.
		return result, false, nil
	case waits && time.Until(opts.Poll.Deadline) > maxIdempotentWait:
		return result, false, cannotHonour("a write that waits for over a minute")
	case waits:
		result, err = k.writeOnceWhenReady(ctx, op, opts)
	default:
		result, err = k.writeOnce(ctx, op, opts, txn.Final)
	}
	return result, err != errNoTransactor && !errors.Is(err, errors.ErrUnsupported), err
}

func cannotHonour(what string) error {
	return errorf(Invalid, "%s takes no idempotency key: nothing was changed", what)
}

// writeOnceWhenReady is writeOnce as a long poll. Whatever it returns without an error is what all copies return.
func (k *Key) writeOnceWhenReady(ctx context.Context, op *partition.Op, opts *WriteOptions) (WriteResult, error) {
	result, err := k.writeOnce(ctx, op, opts, txn.Arrived)
	if !errors.Is(err, txn.ErrNoReceipt) {
		return result, err
	}

	hasReceipt := func() bool { return result.Repeated || !result.Failed }
	err = k.longPoll(ctx, opts.Poll, writeWait(op), len(op.Value), func() (found partition.Stamp, done bool, err error) {
		result, err = k.writeOnce(ctx, op, opts, txn.Woken)
		return result.Stamp, hasReceipt(), err
	})
	if err != nil || hasReceipt() {
		return result, err
	}
	return k.writeOnce(ctx, op, opts, txn.Final)
}

func (k *Key) writeOnce(ctx context.Context, op *partition.Op, opts *WriteOptions, stage txn.Stage) (WriteResult, error) {
	s := k.service
	start := time.Now()
	req := txn.Request{Lines: []txn.Line{{Op: *op}}, IdempotencyKey: opts.Idempotency.Key, Client: s.NameOf(k.caller), Stage: stage}
	resp, err := s.transact(ctx, &req)

	result := writeResultOf(&resp, err)
	result.setTTL(op, start, err)
	return result, err
}
