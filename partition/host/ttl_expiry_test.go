package host

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func (w *world) putWithTTL(through id, key, value string, ttl time.Duration) {
	w.t.Helper()
	w.write(through, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(value), TTL: ttl})
}

// indexedExpiries returns the number of entries in a node's expiry indexes.
func (w *world) indexedExpiries(on id) (count int) {
	w.t.Helper()
	for _, c := range w.replicas(on) {
		err := w.node(on).cfg.Store.Expiries(c.Slot, storage.Expiry{}, never, func(partition.Time, []byte) (bool, error) { count++; return true, nil })
		if err != nil {
			w.t.Fatal(err)
		}
	}
	return count
}

func TestTTLExpiresValuesOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()

		for i := range 2 * minExpiryReaders * expiriesPerReader { // never read, so only the expirer finds them
			w.putWithTTL(1, fmt.Sprint("many", i), "v", 10*time.Second)
		}
		w.putWithTTL(1, "short", "v", 10*time.Second)
		w.putWithTTL(1, "renewed", "v", 10*time.Second)
		w.putWithTTL(1, "replaced", "v", 10*time.Second)
		w.put(1, "replaced", "for ever")
		w.putWithTTL(1, "deleted", "v", 10*time.Second)
		w.del(1, "deleted")
		renewed := w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("renewed"), TTL: time.Hour})

		time.Sleep(9 * time.Second)
		for n := id(1); n <= 3; n++ {
			w.expect(n, "short", "v")
			res, err := w.node(n).Get(context.Background(), []byte("short"), 64<<10)
			if err != nil || res.TTL <= 0 || res.TTL > time.Second+100*time.Millisecond {
				t.Errorf("through node %d it has still %v to live, %v", n, res.TTL, err)
			}
			res.Close()
		}

		time.Sleep(1100 * time.Millisecond)
		for n := id(1); n <= 3; n++ {
			w.expectNone(n, "short")
			w.expect(n, "replaced", "for ever")
			w.expect(n, "renewed", "v")
		}

		res, err := w.node(1).Get(context.Background(), []byte("renewed"), 64<<10)
		if err != nil || res.Record.Timestamp != renewed.Timestamp || !renewed.Existed {
			t.Errorf("a renewed value has the version %d, %v, and before %+v", res.Record.Timestamp, err, renewed)
		}
		res.Close()
		if out := w.write(1, partition.Op{Kind: partition.OpRenew, Key: []byte("short"), TTL: time.Hour}); !out.Failed {
			t.Errorf("a value that is gone was renewed: %+v", out)
		}

		time.Sleep(2*pruneInterval + maxWriteDelay)
		for n := id(1); n <= 3; n++ {
			left := 0
			for p := range w.shared.latest().Rows {
				left += len(w.records(n, partition.ID(p)))
			}
			if left != 2 || w.indexedExpiries(n) != 1 {
				t.Errorf("node %d has %d records and %d expiry index entries, want 2 and 1", n, left, w.indexedExpiries(n))
			}
		}
	})
}

// A condition treats an expired value as absent, even before the expirer has deleted it.
func TestExpiredValueIsAbsentForConditionalWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 20 {
			key := fmt.Sprint("lock", i)
			w.putWithTTL(1, key, "mine", time.Second)
			take := partition.Op{
				Kind: partition.OpPut, Key: []byte(key), Value: []byte("yours"), Condition: partition.Condition{IfAbsent: true},
			}
			if out := w.write(2, take); !out.Failed {
				t.Fatalf("a lock expired at once: %+v", out)
			}
			time.Sleep(time.Second + time.Duration(2+20*i)*time.Millisecond) // it lives a little longer than its TTL
			page, err := w.node(3).List(context.Background(), partition.Listing{Prefix: []byte(key), Bytes: 1000})
			if err != nil || len(page.Items) > 0 {
				t.Errorf("an expired lock is listed: %+v, %v", page, err)
			}
			if out := w.write(2, take); out.Failed || out.Existed {
				t.Errorf("an expired lock could not be acquired: %+v", out)
			}
		}
	})
}

// In a partition with too few replicas for writes, expired values must stay. They must not delay expiry elsewhere.
func TestExpiryIsNotDelayedByUnwritablePartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 2, replicas: 3, nodes: 5})
		defer w.close()
		w.shared.place(func(p int) []id { return [][]id{{1, 2, 3}, {1, 4, 5}}[p] })
		w.waitUntilPlaced(10 * time.Second)

		var locks []string
		for i := 0; len(locks) < 10; i++ {
			if key := fmt.Sprint("key", i); w.partitionOf(key) == 1 {
				locks = append(locks, key)
			}
		}
		for i := range 2 * expiryConcurrency * 2 {
			if key := fmt.Sprint("session", i); w.partitionOf(key) == 0 {
				w.putWithTTL(1, key, "v", time.Second)
			}
		}

		w.kill(2)
		w.kill(3)
		w.shared.markDown(2, 3)
		time.Sleep(10 * time.Second)

		for _, key := range locks {
			w.putWithTTL(1, key, "mine", time.Second)
			free := w.await(t.Context(), 4, partition.Wait{Key: []byte(key), Absent: true, Writes: true})
			expectSoon(t, "the expiry of a lock", free, time.Second+200*time.Millisecond)
		}
	})
}

func TestExpiryIndexHasOneEntryAfterBatchRewrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for range 5 {
			w.batch(2, &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v"), TTL: time.Minute}})
			time.Sleep(time.Second)
		}
		for n := id(1); n <= 3; n++ {
			if got := w.indexedExpiries(n); got != 1 {
				t.Errorf("node %d indexes %d expiries, want 1", n, got)
			}
		}
	})
}

func TestPutCanKeepTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		w.putWithTTL(1, "session", "v1", time.Minute)
		w.put(1, "for ever", "v1")
		time.Sleep(30 * time.Second)
		for _, key := range []string{"session", "for ever", "new"} {
			w.write(2, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("v2"), KeepExpiry: true})
			w.expect(3, key, "v2")
		}
		time.Sleep(31 * time.Second)
		w.expectNone(3, "session")
		w.expect(3, "for ever", "v2")
		w.expect(3, "new", "v2")
	})
}

func TestExpiryScanSkipsDeletedValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions = 800
		w, disk := meteredNode(t, 1)
		defer w.close()
		session := func(i int) []byte { return randomBytes(i, 2000) }
		w.writeAll(sessions, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: session(i), Value: []byte("v"), TTL: time.Hour}
		})
		view := w.node(1).cfg.Store.View(w.node(1).replicas.slot(0)) // so that no compaction drops the deleted entries
		defer view.Close()
		w.writeAll(sessions, func(i int) partition.Op { return partition.Op{Kind: partition.OpDelete, Key: session(i)} })
		time.Sleep(2 * scrubDelay) // for the scrub, and the compactions that the deletes cause
		read := disk.cost(func() {
			for range 5 {
				w.putWithTTL(1, "lock", "v", time.Second)
				time.Sleep(2 * time.Second)
			}
		})
		if read > sessions*2000/4 {
			t.Errorf("five expiries read %d bytes", read)
		}
	})
}
