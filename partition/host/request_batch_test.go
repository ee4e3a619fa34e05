package host

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
)

// batch executes operations in one batch, and fails the test if one of them fails.
func (w *world) batch(through id, requests ...*partition.Request) {
	w.t.Helper()
	w.node(through).Batch(context.Background(), requests)
	for _, q := range requests {
		if q.Err != nil {
			w.t.Fatalf("%s: %v", q.Op.Key, q.Err)
		}
	}
}

//test:race
func TestBatchMatchesSingleOperations(t *testing.T) {
	t.Run("on disk", func(t *testing.T) { testBatch(t, threeNodes) })
	t.Run("in memory", func(t *testing.T) { testBatch(t, threeNodesInMemory) })
}

func testBatch(t *testing.T, start func(testing.TB) *world) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t)
		defer w.close()

		key := func(i int) []byte { return []byte(fmt.Sprint("key", i)) }
		var puts, deletes, gets []*partition.Request
		for i := range 100 {
			puts = append(puts, &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: key(i), Value: []byte(fmt.Sprint("value", i))}})
			deletes = append(deletes, &partition.Request{Op: partition.Op{
				Kind: partition.OpDelete, Key: key(i), Condition: partition.Condition{IfPresent: i%2 == 0, IfAbsent: i%2 == 1},
			}})
			gets = append(gets, &partition.Request{Read: true, Op: partition.Op{Key: key(i)}})
		}

		w.batch(1, puts...)
		w.batch(2, deletes...)
		w.batch(3, gets...)

		for i := range 100 {
			kept := i%2 == 1
			if out := deletes[i].Outcome; out.Failed != kept || !out.Existed || kept && out.Timestamp != puts[i].Outcome.Timestamp {
				t.Errorf("delete of key%d: got %+v after %+v", i, out, puts[i].Outcome)
			}
			res := gets[i].Result
			if res.Found != kept || kept && (string(res.Record.Value) != fmt.Sprint("value", i) || res.Record.Timestamp != puts[i].Outcome.Timestamp) {
				t.Errorf("get of key%d: got %+v", i, res)
			}
			res.Close()
		}
	})
}

func TestBatchOmitsLargeValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		var gets []*partition.Request
		size := 0
		for i := range 60 {
			key, length := fmt.Sprint("key", i), 1000*(i+1)
			if i%20 == 0 {
				length = 1 << 20
			}
			w.put(1, key, strings.Repeat("v", length))
			gets = append(gets, &partition.Request{Read: true, Op: partition.Op{Key: []byte(key)}})
		}
		w.batch(1, gets...)
		for i, q := range gets {
			if n := len(q.Result.Record.Value); !q.Result.Found || (q.Result.Record.LeftOut > 0) != (n == 0) || i%20 == 0 && n > 0 {
				t.Errorf("key%d: found %v, left out %v, %d bytes", i, q.Result.Found, q.Result.Record.LeftOut, n)
			}
			size += len(q.Result.Record.Value)
			q.Result.Close()
		}
		if limit := 3 * 512 << 10; size > limit || size < limit/4 {
			t.Errorf("values of %d bytes came together, want a good part of %d", size, limit)
		}
	})
}

// While a batch waits for another node, the values that it has already read pin nothing in the store. So the node can
// stop, and a long wait retains no old files.
func TestBatchHoldsNoStoreReaderWhileWaitingForAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		var gets []*partition.Request
		for i := range 20 { // keys of all nodes
			key := fmt.Sprint("key", i)
			w.put(1, key, strings.Repeat("v", 1000)) // the store's cache has smaller ones
			gets = append(gets, &partition.Request{Read: true, Op: partition.Op{Key: []byte(key)}})
		}
		w.net.cut(2, true)
		n := w.node(1)
		var batch sync.WaitGroup
		batch.Go(func() { n.Batch(context.Background(), gets) })
		synctest.Wait()
		w.shutDown(1) // fails if a reader has the store open
		batch.Wait()
	})
}
