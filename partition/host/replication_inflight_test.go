package host

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

//test:race
func TestInflightWriteHasUnknownOutcomeWhenHostCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(0)
		h, closeAll := openOn(t, d, nil)
		if err := write(h, "first"); err != nil {
			t.Fatal(err)
		}
		d.delay.Store(int64(time.Second))
		var wg sync.WaitGroup
		wg.Go(func() { wantOnly(t, write(h, "key"), partition.ErrUnknown) })
		time.Sleep(100 * time.Millisecond)
		closeAll()
		wg.Wait()
		wantOnly(t, write(h, "key"), partition.ErrUnavailable)
	})
}

//test:race
func TestInflightLimitRejectsWritesAndRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = maxPartitionBytes / 4 // with its key a little more, so three fit
		d := newDisk(0)
		h, closeAll := openOn(t, d, nil)
		defer closeAll()
		if err := write(h, "first"); err != nil {
			t.Fatal(err)
		}

		d.delay.Store(int64(5 * time.Second))
		var wg sync.WaitGroup
		var refused, unknown atomic.Int32
		for i := range 5 {
			wg.Go(func() {
				op := partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, "key", i), Value: make([]byte, size)}
				switch _, _, err := h.Write(t.Context(), op); {
				case errors.Is(err, partition.ErrUnknown):
					unknown.Add(1)
				case errors.Is(err, partition.ErrUnavailable):
					refused.Add(1)
				default:
					t.Errorf("key%d: %v", i, err)
				}
			})
		}
		wg.Wait()

		if unknown.Load() != 3 || refused.Load() != 2 {
			t.Errorf("%d accepted, %d refused; want 3, 2", unknown.Load(), refused.Load())
		}

		d.delay.Store(0)
		time.Sleep(10 * time.Second)
		if err := write(h, "later"); err != nil {
			t.Error(err)
		}
		if s := h.Status(); s.Waiting != 0 || s.WaitingBytes != 0 {
			t.Errorf("%d operations of %d bytes still wait", s.Waiting, s.WaitingBytes)
		}
	})
}

// The writes that fill the limits may all be waiting for the locked key.
func TestOnlyTransactionStepsThatUnlockKeysBypassInflightLimit(t *testing.T) {
	full := inflightOps{bytes: maxInflightBytes, partitionBytes: []int64{maxPartitionBytes}}
	for kind, want := range map[txn.StepKind]error{
		txn.Prepare: errPartitionFull,
		txn.Decide:  errPartitionFull,
		txn.Resolve: nil,
		txn.Abort:   nil,
	} {
		_, err := full.admit(rpc.NewCaller(t.Context()), 0, 1, true, backlogStep(&txn.Step{Kind: kind}))
		if !errors.Is(err, want) {
			t.Errorf("a step of kind %d gets %v, want %v", kind, err, want)
		}
	}
}

// The follower may have the entry, and commit it when it takes over.
//
//test:race
func TestAbandonedInflightWriteHasUnknownOutcome(t *testing.T) {
	for name, giveUp := range map[string]func(w *world, cancel func()){
		"timeout":            func(*world, func()) {},
		"the client is gone": func(_ *world, cancel func()) { cancel() },
		"the node stops":     func(w *world, _ func()) { w.stop(w.node(1)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := twoNodes(t, func(c *Config) { c.Timeout = 500 * time.Millisecond }) // before the primary steps down
				defer w.close()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				result := w.writeWhileIsolated(ctx)
				giveUp(w, cancel)
				wantOnly(t, <-result, partition.ErrUnknown)
			})
		})
	}
}
