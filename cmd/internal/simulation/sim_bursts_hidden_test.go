package simulation

import (
	"context"
	"math/rand/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

// This file checks that clients can neither see nor modify the internal records of transactions: intents (provisional
// writes) and receipts (stored outcomes). This is invariant T11 of package txn.

func (s *loadBursts) tryHiddenKeys(r *rand.Rand) {
	via := s.client(r)
	if via == nil {
		return
	}

	_ = via.serve(s.ctx, func(ctx context.Context, t kv.Table) error { // may fail during a fault
		page, err := t.List(ctx, partition.Listing{Prefix: []byte(txn.HiddenPrefix[:1]), Values: r.IntN(2) == 0, Bytes: 1 << 20})
		for _, item := range page.Items {
			s.load.c.t.Errorf("check of hidden keys: a listing has %q", item.Key)
		}
		return err
	})

	intent := txn.IntentKey([]byte(oneOf(r, s.counters.keys...)))
	if _, _, err := via.Write(s.ctx, partition.Op{Kind: partition.OpDelete, Key: intent}); err == nil {
		s.load.c.t.Errorf("check of hidden keys: a client has deleted %q", intent)
	}
}

func (s *loadBursts) watchHiddenKeys(r *rand.Rand) {
	check := func(events []partition.Event) error {
		for _, e := range events {
			if txn.IsHidden(e.Item.Key) {
				s.load.c.t.Errorf("check of hidden keys: a watch has %q", e.Item.Key)
			}
		}
		return nil
	}

	s.load.spawn(func() {
		for s.load.sleep(attemptInterval) {
			if via := s.client(r); via != nil {
				_ = via.serve(s.load.ctx, func(ctx context.Context, t kv.Table) error { // fails when the node stops
					return t.Changefeed(ctx, partition.Changefeed{Prefix: []byte(txn.HiddenPrefix[:1])}, check)
				})
			}
		}
	})
}
