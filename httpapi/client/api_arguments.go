package client

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/httpapi/record"
)

// A call must fail instead of silently ignoring an argument. Nodes validate the arguments that they receive, so this
// file checks only arguments that would never reach a node.

// badArgument returns the error for a request that is not sent.
func badArgument(request, format string, args ...any) error {
	return &Error{Request: request, Err: invalidRequest{fmt.Errorf(format, args...)}}
}

// rejectIdempotencyKey returns an error if ctx carries an idempotency key. The argument why explains, in the error
// message, why the request cannot use the key.
func rejectIdempotencyKey(ctx context.Context, request, why string) error {
	if _, ok := idempotencyKeyOf(ctx); ok {
		return badArgument(request, "the context has an idempotency key, but %s", why)
	}
	return nil
}

func checkIdempotentWrite(ctx context.Context, write *call) error {
	idempotencyKey, given := idempotencyKeyOf(ctx)
	switch {
	case given && idempotencyKey == "":
		return badArgument(write.name(), "an idempotency key must not be empty")
	case write.wait >= time.Second:
		return rejectIdempotencyKey(ctx, write.name(), "a write with an idempotency key cannot wait: remove Condition.Wait or WithIdempotencyKey")
	}
	return nil
}

func checkOperation(request string, o *Op) error {
	if o.Op == opWithWait {
		return badArgument(request, "the operation on %.200q has a Condition.Wait, but batches and transactions cannot wait", o.Key)
	}
	return nil
}

// checkBatchAll validates a whole batch before any of it is sent. It also rejects operations that look like conditions
// but would protect no write.
func checkBatchAll(ctx context.Context, operations []Op) error {
	for i := range operations {
		o := &operations[i]
		switch {
		case o.Op == "check":
			return badArgument(batchAllName, "the check of %.200q cannot stop the other operations of a batch: use Atomic", o.Key)
		case o.Version != 0 && o.IfMatch+o.IfNoneMatch == "" && o.Op != "get" && o.Op != "restore":
			return badArgument(batchAllName, "the operation on %.200q has a Version, which is not a condition: use Condition.IfVersion", o.Key)
		}
		if err := checkBatchOperation(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func checkBatchOperation(ctx context.Context, o *record.Operation) error {
	if err := checkOperation("Batch", o); err != nil {
		return err
	}
	if o.Op == "get" || o.Op == "restore" { // safe to retry
		return nil
	}
	return rejectIdempotencyKey(ctx, "Batch", "batches do not support one, so a retry would write again: use Atomic")
}

func checkLock(ctx context.Context, request string, ttl time.Duration) error {
	if ttl <= 0 {
		return badArgument(request, "the ttl is %v, but a lock must expire if its holder dies: give a time such as 30s", ttl)
	}
	return rejectIdempotencyKey(ctx, request, "such a key covers only one request, and a lock needs several")
}

func checkUpdate(ctx context.Context) error {
	return rejectIdempotencyKey(ctx, "Update", "such a key covers only one request, and an update may need several")
}

// checkChanges validates the operations returned by Update's callback.
func checkChanges(changes []record.Operation, read readSet) error {
	for _, o := range changes {
		if _, ok := read[o.Key]; ok && o.IfMatch+o.IfNoneMatch != "" {
			return badArgument("Update", "the operation on %q has a condition, but Update sets its own conditions on the keys it reads", o.Key)
		}
	}
	return nil
}
