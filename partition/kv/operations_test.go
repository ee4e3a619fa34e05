package kv_test

import (
	"cmp"
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// call is one call of an operation.
type call struct {
	ctx     context.Context
	service *kv.Service
	caller  kv.Caller
	key     string // or prefix
	value   []byte
}

// operation is one thing that a protocol can do. The tests run all of them through each rule.
type operation struct {
	need kv.Permission
	run  func(call) error
}

// operations has every entry point of the Service. Those that wait give up after a minute, without an error.
var operations = map[string]operation{
	"get": onKey(kv.ReadKeys, func(c call, k *kv.Key) error {
		v, err := k.Get(c.ctx, nil)
		v.Close()
		return err
	}),
	"wait": onKey(kv.ReadKeys, func(c call, k *kv.Key) error {
		v, err := k.GetWhen(c.ctx, partition.Wait{Absent: true}, &kv.LongPoll{Deadline: time.Now().Add(time.Minute)}, nil)
		v.Close()
		return err
	}),
	"put": onKey(kv.WriteKeys, func(c call, k *kv.Key) error {
		return errorOf(k.Put(c.ctx, partition.Content{Bytes: c.value}, kv.WriteOptions{}))
	}),
	"add": onKey(kv.WriteKeys, func(c call, k *kv.Key) error {
		return errorOf(k.Add(c.ctx, partition.Add{By: 1}, kv.WriteOptions{}))
	}),
	"renew":  onKey(kv.WriteKeys, func(c call, k *kv.Key) error { return errorOf(k.Renew(c.ctx, kv.WriteOptions{})) }),
	"delete": onKey(kv.WriteKeys, func(c call, k *kv.Key) error { return errorOf(k.Delete(c.ctx, kv.WriteOptions{})) }),
	"lock": onKey(kv.WriteKeys, func(c call, k *kv.Key) error {
		return errorOf(k.Lock(c.ctx, partition.Content{Bytes: c.value}, 0, nil))
	}),
	"unlock": onKey(kv.WriteKeys, func(c call, k *kv.Key) error { return errorOf(k.Unlock(c.ctx, nil)) }),

	"batch get":     inBatch(kv.ReadKeys, partition.Request{Read: true}),
	"batch put":     inBatch(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpPut}}),
	"batch add":     inBatch(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpAdd}}),
	"batch delete":  inBatch(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpDelete}}),
	"batch restore": inBatch(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpRestore, Timestamp: 7}}),

	"transaction get":    inTransaction(kv.ReadKeys, partition.Request{Read: true}),
	"transaction check":  inTransaction(kv.ReadKeys, partition.Request{Op: partition.Op{Condition: partition.Condition{IfPresent: true}}}),
	"transaction put":    inTransaction(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpPut}}),
	"transaction add":    inTransaction(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpAdd}}),
	"transaction delete": inTransaction(kv.WriteKeys, partition.Request{Op: partition.Op{Kind: partition.OpDelete}}),
	"idempotent put": onKey(kv.WriteKeys, func(c call, k *kv.Key) error {
		opts := kv.WriteOptions{IdempotencyKey: "order-4711"}
		return errorOf(k.Put(c.ctx, partition.Content{Bytes: c.value}, opts))
	}),

	"list": {kv.ReadKeys, func(c call) error {
		scan, err := c.service.Scan(c.ctx, c.caller, partition.Listing{Prefix: []byte(c.key)})
		if err != nil {
			return err
		}
		defer scan.Close()
		return errorOf(scan.Next(c.ctx))
	}},
	"count": {kv.ReadKeys, func(c call) error {
		return c.service.Count(c.ctx, c.caller, partition.Listing{Prefix: []byte(c.key)}, func(int) error { return nil })
	}},
	"snapshot": {kv.ReadKeys, func(c call) error {
		snapshot, err := c.service.Snapshot(c.ctx, c.caller, 0, []byte(c.key))
		if err != nil {
			return err
		}
		defer snapshot.Close()
		return snapshot.Read(c.ctx, func(bool) {}, func(partition.Page) error { return nil })
	}},
	"watch": {kv.ReadKeys, func(c call) error {
		watch, err := c.service.Watch(c.caller, partition.Changefeed{Prefix: []byte(c.key)}, true)
		if err != nil {
			return err
		}
		defer watch.Close()
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		if err := watch.Run(ctx, nil); ctx.Err() == nil {
			return err
		}
		return nil
	}},
}

// onKey opens the Key with a permission that everybody has, so that only the operation's own check can reject it.
func onKey(need kv.Permission, run func(call, *kv.Key) error) operation {
	return operation{need, func(c call) error {
		k, err := c.service.Key(c.caller, c.key, kv.Public)
		if err != nil {
			return err
		}
		return run(c, &k)
	}}
}

func inBatch(need kv.Permission, req partition.Request) operation {
	return operation{need, func(c call) error {
		op := &kv.BatchOp{Key: c.key, Content: partition.Content{Bytes: c.value}, Request: req}
		err := c.service.NewBatch(c.caller, kv.BatchOptions{}).Execute(c.ctx, []*kv.BatchOp{op})
		return cmp.Or(err, op.Err)
	}}
}

func inTransaction(need kv.Permission, req partition.Request) operation {
	return operation{need, func(c call) error {
		t := c.service.NewTransaction(c.caller, 0)
		if err := t.Add(&kv.BatchOp{Key: c.key, Content: partition.Content{Bytes: c.value}, Request: req}); err != nil {
			return err
		}
		memory := c.service.NewReservation()
		defer memory.Release()
		return errorOf(t.Commit(c.ctx, "", &memory))
	}}
}

func errorOf[T any](_ T, err error) error { return err }
