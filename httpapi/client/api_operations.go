package client

import "pipelinedht/httpapi/record"

// Op is an operation for [Client.Atomic], [Client.Update] or [Client.BatchAll]. Build it with [OpGet], [OpPut],
// [OpDelete], [OpAdd] or [OpCheck], which take the same options as the single calls.
//
// An operation cannot wait, so Condition.Wait makes the call fail with ErrNotDone. TTLs are rounded up to whole seconds.
type Op = record.Operation

// OpGet reads a key. If the key does not exist, its result has Missing set.
func OpGet(key string) Op { return keyOperation("get", key) }

// OpPut sets a key's value, like [Client.Put]. It does not copy value.
func OpPut(key string, value []byte, options PutOptions) Op {
	if value == nil {
		value = []byte{} // in a record, nil means that the value was left out
	}

	o := conditionalOp("put", key, options.Condition)
	o.Value = value
	o.Type = options.MediaType
	o.TTL = options.TTL
	o.KeepTTL = options.KeepTTL
	return o
}

// OpDelete removes a key, like [Client.Delete].
func OpDelete(key string, condition Condition) Op { return conditionalOp("delete", key, condition) }

// OpAdd adds delta to a counter, like [Client.Add]. Its result's Value is the sum, in decimal.
func OpAdd(key string, delta int64, options AddOptions) Op {
	return Op{Op: "add", Key: key, TTL: options.TTL, By: &delta, Min: options.Min, Max: options.Max}
}

// OpCheck makes a transaction fail unless condition holds. A batch cannot contain a check.
func OpCheck(key string, condition Condition) Op { return conditionalOp("check", key, condition) }

// opWithWait replaces the kind of an operation that was given a Condition.Wait, since the constructors return no error.
// checkOperation rejects this kind, and so would any node.
const opWithWait = "unsupported Condition.Wait"

func conditionalOp(kind, key string, condition Condition) Op {
	if condition.Wait > 0 {
		kind = opWithWait
	}

	o := keyOperation(kind, key)
	o.IfMatch, o.IfNoneMatch = condition.batchFields()
	return o
}
