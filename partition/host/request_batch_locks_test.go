package host

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// A transaction may have committed while its intent still locks a key, so a read must not return the key's old value.
func TestBatchedReadWaitsForLockedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodesInMemory(t)
		defer w.close()
		w.mustWrite(putLine("key", "old").Op)
		release := w.lock(1, putLine("key", "new"))

		get := &partition.Request{Read: true, Op: partition.Op{Key: []byte("key")}}
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.node(2).Batch(context.Background(), []*partition.Request{get, {Read: true, Op: get.Op}})
		}()
		time.Sleep(200 * time.Millisecond)
		select {
		case <-done:
			t.Errorf("the batch has returned %q while the key is locked, want it to wait", get.Result.Record.Value)
		default:
		}

		release()
		<-done
		if get.Err != nil || string(get.Result.Record.Value) != "old" {
			t.Errorf("after the abort, the read returns %q, %v, want the old value", get.Result.Record.Value, get.Err)
		}
	})
}
