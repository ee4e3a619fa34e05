package kv_test

import (
	"errors"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

func put(key string) *kv.BatchOp {
	return &kv.BatchOp{Key: key, Op: partition.Op{Kind: partition.OpPut}}
}

func TestBatchSkipsLaterWritesToKeyAfterWriteWithUnknownOutcome(t *testing.T) {
	s, table := newService(kv.Config{})
	batch := s.NewBatch(kv.Caller{}, kv.BatchOptions{})
	first, again, other := put("k"), put("k"), put("other")
	table.writeErr = errors.New("the connection broke")
	if err := batch.Execute(t.Context(), []*kv.BatchOp{first}); err != nil || !errors.Is(first.Err, partition.ErrUnknown) {
		t.Errorf("got %v and %v, want an unknown outcome", err, first.Err)
	}
	table.writeErr = nil
	if err := batch.Execute(t.Context(), []*kv.BatchOp{again, other}); err != nil || codeOf(again.Err) != kv.Skipped || other.Err != nil {
		t.Errorf("got %v, %v for the same key and %v for another", err, again.Err, other.Err)
	}
}

func TestDrainingServiceExecutesOnlyFirstGroupOfBatch(t *testing.T) {
	s, _ := newService(kv.Config{})
	s.Drain()
	batch := s.NewBatch(kv.Caller{}, kv.BatchOptions{})
	for _, want := range []error{nil, kv.ErrBatchDrained} {
		if err := batch.Execute(t.Context(), []*kv.BatchOp{put("k")}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
