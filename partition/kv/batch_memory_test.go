package kv

import (
	"context"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
)

// pageTable has a value of SmallValue bytes under every key, which it charges as the router does.
type pageTable struct {
	Table
	writes int
}

func (p *pageTable) Batch(ctx context.Context, requests []*partition.Request) {
	for _, req := range requests {
		if !req.Read {
			p.writes++
			continue
		}
		req.Result = partition.Result{}
		req.Result.Record.Value = make([]byte, SmallValue)
		if !admission.ChargeOf(ctx).Take(SmallValue) {
			req.Result.LeaveOut(0)
		}
	}
}

func getsOf(keys string) (ops []*BatchOp) {
	for _, key := range keys {
		ops = append(ops, &BatchOp{Key: string(key), Request: partition.Request{Read: true}})
	}
	return ops
}

func TestGroupWritesOnceIfItsValuesDoNotFit(t *testing.T) {
	table := new(pageTable)
	b := New(Config{Table: table, BatchBytes: 2 * SmallValue}).NewBatch(Caller{}, BatchOptions{})
	put := &BatchOp{Key: "put", Request: partition.Request{Op: partition.Op{Kind: partition.OpPut}}}
	ops := append(getsOf("abcd"), put)

	if err := b.Execute(t.Context(), ops); err != nil || table.writes != 1 || ops[3].Result.Record.LeftOut == 0 {
		t.Errorf("got %v, %d writes and %d bytes left out, want one write and a value left out", err, table.writes, ops[3].Result.Record.LeftOut)
	}
	b.EndGroup()()
}

func TestGroupOfReadsWaitsForMemoryAndIsReadAgainAsWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Table: new(pageTable), BatchBytes: 1 << 20})
		others := s.values.TryAcquire(t.Context(), 1<<20)
		go func() {
			synctest.Wait()
			others.Release()
		}()

		b := s.NewBatch(Caller{}, BatchOptions{})
		ops := getsOf("abcd")
		err := b.Execute(t.Context(), ops)
		if got := admission.ValueBytes(b.group); err != nil || got != 4*SmallValue {
			t.Errorf("got %v and %d bytes, want all four values", err, got)
		}
		b.EndGroup()()
		if used := s.values.Usage().Used; used != 0 {
			t.Errorf("%d bytes are still used", used)
		}
	})
}
