package host

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

func (w *world) putFor(through id, key, value string, ttl time.Duration) {
	w.t.Helper()
	w.write(through, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte(value), TTL: ttl})
}

// ends returns how many ends of values a node's copies list.
func (w *world) ends(on id) (count int) {
	w.t.Helper()
	for _, c := range w.copies(on) {
		err := w.node(on).cfg.Store.Expiries(c.Slot, 0, forever, func(partition.Time, []byte) (bool, error) { count++; return true, nil })
		if err != nil {
			w.t.Fatal(err)
		}
	}
	return count
}

func TestValuesEndAtTheirTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 2 * expireKeys { // no client asks for them
			w.putFor(1, fmt.Sprint("many", i), "v", 10*time.Second)
		}
		w.putFor(1, "short", "v", 10*time.Second)
		w.putFor(1, "renewed", "v", 10*time.Second)
		w.putFor(1, "replaced", "v", 10*time.Second)
		w.put(1, "replaced", "for ever")
		w.putFor(1, "deleted", "v", 10*time.Second)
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
		if err != nil || res.Record.Stamp != renewed.Stamp || !renewed.Existed {
			t.Errorf("a renewed value has the version %d, %v, and before %+v", res.Record.Stamp, err, renewed)
		}
		res.Close()
		if out := w.write(1, partition.Op{Kind: partition.OpRenew, Key: []byte("short"), TTL: time.Hour}); !out.Failed {
			t.Errorf("a value that is gone was renewed: %+v", out)
		}
		time.Sleep(2*forgetEvery + lateWrite)
		for n := id(1); n <= 3; n++ {
			left := 0
			for p := range w.shared.latest().Table {
				left += len(w.records(n, partition.ID(p)))
			}
			if left != 2 || w.ends(n) != 1 {
				t.Errorf("node %d has %d records and lists %d ends, want 2 and 1", n, left, w.ends(n))
			}
		}
	})
}

// For a condition, an expired value is gone, although it was not removed yet.
func TestConditionsFindExpiredValuesGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 20 {
			key := fmt.Sprint("lock", i)
			w.putFor(1, key, "mine", time.Second)
			take := partition.Op{
				Kind: partition.OpPut, Key: []byte(key), Value: []byte("yours"), Condition: partition.Condition{IfAbsent: true},
			}
			if out := w.write(2, take); !out.Failed {
				t.Fatalf("a lock was given away at once: %+v", out)
			}
			time.Sleep(time.Second + time.Duration(2+20*i)*time.Millisecond) // it lives a little longer than was asked for
			page, err := w.node(3).List(context.Background(), partition.Listing{Prefix: []byte(key), Bytes: 1000})
			if err != nil || len(page.Items) > 0 {
				t.Errorf("a lock whose time is over is listed: %+v, %v", page, err)
			}
			if out := w.write(2, take); out.Failed || out.Existed {
				t.Errorf("a lock whose time is over was not given away: %+v", out)
			}
		}
	})
}

// The cluster's time goes on while one node or all nodes are down.
func TestTimeGoesOnWhileNodesAreDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		keys := make([]string, 30) // in most partitions
		for i := range keys {
			keys[i] = fmt.Sprint("key", i)
			w.putFor(1, keys[i], "v", time.Minute)
		}
		// Node 1 returns on a machine whose time of day is an hour ahead. It hears the time from the others.
		if err := w.node(1).cfg.Store.SetMeta(map[string][]byte{timeKey: []byte("3600000000")}); err != nil {
			t.Fatal(err)
		}
		disk := w.kill(1)
		time.Sleep(10 * time.Second)
		w.start(1, disk, 2)
		time.Sleep(5 * time.Second)
		for _, key := range keys {
			w.expect(1, key, "v")
		}
		w.restartAll(20 * time.Second)
		for _, key := range keys {
			w.expect(2, key, "v")
		}
		w.restartAll(30 * time.Second)
		for _, key := range keys {
			w.expectNone(3, key)
		}
	})
}

// restartAll stops all nodes at once, and starts them again after a while.
func (w *world) restartAll(pause time.Duration) {
	w.t.Helper()
	disks := make(map[id]*vfs.MemFS)
	for n := id(1); n <= 3; n++ {
		disks[n] = w.kill(n)
	}
	time.Sleep(pause)
	for n, disk := range disks {
		peer, _ := w.shared.latest().Peer(n)
		w.start(n, disk, peer.Incarnation+1)
	}
	w.waitUntilPlaced(20 * time.Second)
}

// A renewal writes the value again, so it takes as much memory as a PUT. But its client sends no value, and
// can ask for hundreds of renewals at once.
func TestRenewalsOfLargeValuesTakeLittleMemoryTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		w := &world{t: t, shared: newSharedMap(1, 2, 1, 2), net: newNetwork(7), nodes: make(map[id]*node)}
		defer w.close()
		w.edit = func(c *Config) { c.ReplyBytes = size }
		for n := id(1); n <= 2; n++ {
			w.start(n, newDiskInMemory(), 1)
		}
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		value := strings.Repeat("v", size)
		w.putFor(1, "large", value, time.Minute)
		w.net.edit(func() { w.net.delay = 100 * time.Millisecond })
		var renewals sync.WaitGroup
		for range 10 {
			renewals.Go(func() { w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("large"), TTL: time.Hour}) })
		}
		time.Sleep(150 * time.Millisecond) // they are at the primary, and the first ones at the other copy
		if s := w.node(1).Status(); s.Waiting == 0 || s.WaitingBytes > 2*size {
			t.Errorf("%d renewals hold %d bytes, want some and up to %d", s.Waiting, s.WaitingBytes, 2*size)
		}
		renewals.Wait()
		time.Sleep(time.Minute)
		w.expect(2, "large", value)
	})
}

// A session is renewed with each request, and lives for a day after the last one. The store lists only its
// present end, not the earlier ones.
func TestAValueThatIsRenewedIsListedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		w.putFor(1, "renewed", "v", 24*time.Hour)
		w.putFor(1, "written", "v", 24*time.Hour)
		for range 10 {
			time.Sleep(2 * time.Minute)
			w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("renewed"), TTL: 24 * time.Hour})
			w.putFor(2, "written", "v", 24*time.Hour)
		}
		w.wait(time.Second, "all copies list one end for each value", func() bool {
			return w.ends(1) == 2 && w.ends(2) == 2 && w.ends(3) == 2
		})
	})
}

// If there are too few copies for writes, expired values must stay. They do not delay the removal in other
// partitions.
func TestLocksEndInTimeWhileOtherPartitionsCannotBeWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2, 3, 1, 2, 3, 4, 5)
		defer w.close()
		w.shared.place(func(p int) []id { return [][]id{{1, 2, 3}, {1, 4, 5}}[p] })
		w.waitUntilPlaced(10 * time.Second)
		var locks []string
		for i := 0; len(locks) < 10; i++ {
			if key := fmt.Sprint("key", i); w.partitionOf(key) == 1 {
				locks = append(locks, key)
			}
		}
		for i := range 2 * expireParallel * 2 {
			if key := fmt.Sprint("session", i); w.partitionOf(key) == 0 {
				w.putFor(1, key, "v", time.Second)
			}
		}
		w.kill(2)
		w.kill(3)
		w.shared.down(2, 3)
		time.Sleep(10 * time.Second)
		for _, key := range locks {
			w.putFor(1, key, "mine", time.Second)
			free := w.await(t.Context(), 4, partition.Wait{Key: []byte(key), Absent: true, Writes: true})
			expectSoon(t, "the end of a lock", free, time.Second+200*time.Millisecond)
		}
	})
}

// A node that joins does not know the cluster's time, and its machine's clock may be wrong. If the others are
// silent, the node must still not use its own time, because they would adopt it.
func TestANodeThatJoinsDoesNotSetTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2, 1)
		defer w.close()
		w.putFor(1, "lock", "mine", 10*time.Minute)
		w.edit = func(c *Config) { c.TrustedWallClock = func() time.Time { return time.Now().Add(time.Hour) } }
		w.shared.add(2)
		w.net.cut(2, true)
		w.start(2, newDiskInMemory(), 1)
		time.Sleep(time.Minute)
		w.net.cut(2, false)
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		time.Sleep(time.Second)
		w.expect(2, "lock", "mine")
	})
}

func TestAValueThatBatchesRewriteIsListedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for range 5 {
			w.together(2, &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("v"), TTL: time.Minute}})
			time.Sleep(time.Second)
		}
		for n := id(1); n <= 3; n++ {
			if got := w.ends(n); got != 1 {
				t.Errorf("node %d lists %d expiries, want 1", n, got)
			}
		}
	})
}
