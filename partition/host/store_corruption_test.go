package host

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// incompressibleValue returns a value that takes a block of its own.
func incompressibleValue(seed int) string {
	buf := make([]byte, 3<<10) // a larger one would be stored apart from its record
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(buf)
	return string(buf)
}

// flipBit changes one bit in the middle of the largest table of a stopped node.
func flipBit(t *testing.T, fs *vfs.MemFS) {
	t.Helper()
	flipBitAt(t, fs, 1, 2)
}

// flipBitAt is flipBit at that fraction of the table.
func flipBitAt(t *testing.T, fs *vfs.MemFS, numerator, denominator int) {
	t.Helper()
	files, err := fs.List("data")
	if err != nil {
		t.Fatal(err)
	}
	var largest []byte
	for _, file := range files {
		if !strings.HasSuffix(file, ".sst") {
			continue
		}
		content, err := fs.UnsafeGetFileDataBuffer(fs.PathJoin("data", file))
		if err != nil {
			t.Fatal(err)
		}
		if len(content) > len(largest) {
			largest = content
		}
	}
	if len(largest) == 0 {
		t.Fatal("the node has no tables")
	}
	largest[len(largest)*numerator/denominator] ^= 1
}

// Whichever operation reads a damaged record, the replica is replaced and another one serves the reader.
func TestCorruptReplicaIsReplacedAndReadsSucceed(t *testing.T) {
	const keys = 48
	for name, read := range map[string]func(w *world){
		"by reads through every node": func(w *world) {
			for i := range keys {
				w.expect(id(1+i%3), fmt.Sprint("key", i), incompressibleValue(i))
			}
		},
		"by conditional writes": func(w *world) {
			for i := range keys {
				_, _, err := w.node(1).Write(context.Background(), partition.Op{
					Kind: partition.OpPut, Key: fmt.Append(nil, "key", i), Condition: partition.Condition{IfAbsent: true},
				})
				if err != nil {
					w.t.Errorf("key %d: %v", i, err)
				}
			}
		},
		"by listings": func(w *world) {
			for n := range id(3) {
				w.list(1 + n)
			}
		},
		"by a transfer": func(w *world) {
			w.shared.place(func(int) []id { return []id{2, 1, 4} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, shape{partitions: 2, replicas: 3, nodes: 4})
				defer w.close()
				w.shared.place(func(int) []id { return []id{2, 1, 3} })
				w.waitUntilPlaced(5 * time.Second)
				for i := range keys {
					w.put(1, fmt.Sprint("key", i), incompressibleValue(i))
				}

				w.start(2, w.kill(2), 2) // which flushes its WAL to tables
				w.waitUntilPlaced(20 * time.Second)
				fs := w.kill(2)
				flipBit(t, fs)
				w.start(2, fs, 3)
				w.waitUntilPlaced(20 * time.Second)

				read(w)
				w.wait(10*time.Second, "the damage is found", func() bool { return w.node(2).Status().CorruptTotal > 0 })
				w.wait(20*time.Second, "the replica is replaced", func() bool { return w.node(2).Status().Damaged == 0 })
				w.waitUntilPlaced(20 * time.Second)

				for i := range keys {
					w.expect(id(1+i%3), fmt.Sprint("key", i), incompressibleValue(i))
				}
				w.waitUntilEqual(1, 2)
			})
		})
	}
}

func TestCorruptSoleReplicaServesIntactKeys(t *testing.T) {
	const keys = 24
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		defer w.close()
		for i := range keys {
			w.put(1, fmt.Sprint("key", i), incompressibleValue(i))
		}

		w.start(1, w.kill(1), 2)
		w.expect(1, "key1", incompressibleValue(1))
		fs := w.kill(1)
		flipBit(t, fs)
		w.start(1, fs, 3)

		refused := 0
		for i := range keys {
			ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
			res, err := w.node(1).Get(ctx, fmt.Append(nil, "key", i), 64<<10)
			cancel()
			switch {
			case err != nil && strings.Contains(err.Error(), "damaged"):
				refused++
			case err != nil || string(res.Record.Value) != incompressibleValue(i):
				t.Errorf("key %d: found %t, %v", i, res.Found, err)
			}
			res.Close()
		}
		if refused == 0 || refused > 2 {
			t.Errorf("%d keys refused, want those of the damaged block", refused)
		}

		w.put(1, "key99", "still written")
		w.expect(1, "key99", "still written")
	})
}

func TestCorruptSoleReplicaExpiresIntactKeys(t *testing.T) {
	const keys = 24
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		defer w.close()
		for i := range keys {
			w.putWithTTL(1, fmt.Sprintf("key%02d", i), incompressibleValue(i), time.Minute+time.Duration(i)*time.Second)
		}
		w.start(1, w.kill(1), 2)
		w.expect(1, "key01", incompressibleValue(1))
		fs := w.kill(1)
		flipBit(t, fs)
		w.start(1, fs, 3)
		time.Sleep(2 * time.Minute)
		if left := w.indexedExpiries(1); left == 0 || left > 2 {
			t.Errorf("%d values have expired and are still there, want those of the damaged block", left)
		}
	})
}

// Without the scrub, a follower's corruption would show only when it becomes the primary, and by then it may be the
// last replica.
func TestScrubFindsUnreadCorruption(t *testing.T) {
	const keys = 48
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 2, replicas: 3, nodes: 3})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{2 - id(p), 1 + id(p), 3} })
		w.waitUntilPlaced(5 * time.Second)
		for i := range keys {
			w.put(1, fmt.Sprint("key", i), incompressibleValue(i))
		}
		w.start(2, w.kill(2), 2)
		w.waitUntilPlaced(20 * time.Second)
		fs := w.kill(2)
		flipBitAt(t, fs, 1, 4)
		flipBitAt(t, fs, 3, 4)
		w.start(2, fs, 3)
		w.waitUntilPlaced(20 * time.Second)
		w.wait(30*time.Second, "both replicas are found damaged", func() bool { return w.node(2).Status().CorruptTotal == 2 })
		w.wait(20*time.Second, "both are replaced", func() bool { return w.node(2).Status().Damaged == 0 })
		w.waitUntilPlaced(20 * time.Second)
		w.waitUntilEqual(1, 2)
	})
}

const keysInTables = 200 // several chunks

func tableKey(i int) string { return fmt.Sprintf("key%03d", i) }

// worldWithTables returns nodes that all have the same partition in their tables. Node 1 is its primary.
func worldWithTables(t *testing.T, nodes ...id) *world {
	w := newWorld(t, shape{partitions: 1, replicas: len(nodes), nodes: len(nodes)})
	w.fillTables(nodes...)
	return w
}

func (w *world) fillTables(nodes ...id) {
	w.shared.place(func(int) []id { return nodes })
	w.waitUntilPlaced(5 * time.Second)
	for _, n := range nodes { // a later build would cache the blocks, which hides their damage
		w.wait(time.Second, "the key index is built", func() bool { return w.node(n).cfg.Store.HasIndex(1) })
	}

	for i := range keysInTables {
		w.put(1, tableKey(i), incompressibleValue(i))
	}
	for _, n := range nodes {
		if err := w.node(n).cfg.Store.Reclaim(w.t.Context(), true); err != nil {
			w.t.Fatal(err)
		}
	}
	synctest.Wait()
}

// A different block is corrupt on each node, so every key is intact on two nodes, from which an operator can salvage
// it.
func TestRepairKeepsReplicaWhenSourceIsCorrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []id{1, 2, 3}
		w := worldWithTables(t, nodes...)
		defer w.close()
		for _, n := range nodes {
			flipBitAt(t, w.node(n).disk, 5+int(n), 10)
		}
		time.Sleep(time.Minute)

		reads := w.node(1).cfg.Store.ReadProgress().Count
		time.Sleep(20 * time.Second)
		if reads = w.node(1).cfg.Store.ReadProgress().Count - reads; reads > 4 {
			t.Errorf("%d reads in 20 s: the transfers do not back off", reads)
		}

		refused := 0
		for i := range keysInTables {
			if copies := w.countReadableCopies(tableKey(i), nodes); copies < 2 {
				t.Fatalf("key %d has %d copies left", i, copies)
			}

			start := time.Now()
			res, err := w.node(3).Get(t.Context(), []byte(tableKey(i)), 64<<10)
			res.Close()
			if errors.Is(err, partition.ErrOnlyReplicaCorrupt) && time.Since(start) < time.Second {
				refused++
			} else if err != nil {
				t.Fatalf("key %d, after %v: %v", i, time.Since(start), err)
			}
		}
		if refused == 0 || refused > 2 {
			t.Errorf("%d keys refused, want those of one block", refused)
		}
	})
}

func (w *world) countReadableCopies(key string, nodes []id) (copies int) {
	for _, n := range nodes {
		res, _ := w.node(n).replicas.get(0, []byte(key), 64<<10)
		if res.Found {
			copies++
		}
		res.Close()
	}
	return copies
}

func TestClusterNeedsNodeOnlyForQuorumMinInSyncOrUnmergedKeys(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*partition.Map)
		want   bool
	}{
		"all in sync":           {func(*partition.Map) {}, true},
		"itself out of sync":    {func(m *partition.Map) { m.Rows[0].InSync = []id{2, 3} }, true},
		"another out of sync":   {func(m *partition.Map) { m.Rows[0].InSync = []id{1, 2} }, false},
		"the only replica":      {func(m *partition.Map) { m.Rows[0] = partition.Row{InSync: []id{1}, MinInSync: 1} }, false},
		"needed for the quorum": {func(m *partition.Map) { m.Peers, m.Rows = m.Peers[:2], nil }, false},
		"merging its keys":      {func(m *partition.Map) { m.Peers[0].Importing = true }, false},
	} {
		all := []id{1, 2, 3}
		m := &partition.Map{Rows: []partition.Row{{InSync: all, Target: all, MinInSync: 2}}}
		for _, n := range all {
			m.Peers = append(m.Peers, partition.Peer{ID: n, State: partition.Active})
		}
		c.change(m)
		if got := canOperateWithout(m, 1); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestBackupOfCorruptReplicaFailsAndNextBackupSucceeds(t *testing.T) {
	for _, readsAfter := range []time.Duration{0, 20 * time.Second} { // before the scrub, and after the excise
		synctest.Test(t, func(t *testing.T) {
			w := worldWithTables(t, 1, 2, 3)
			defer w.close()
			cut := w.openCut(2)
			flipBit(t, w.node(1).disk)
			time.Sleep(readsAfter)

			if values, err := w.readCut(2, cut, ""); !errors.Is(err, txn.ErrViewLost) {
				t.Errorf("after %v: got %d keys, %v", readsAfter, len(values), err)
			}

			time.Sleep(5 * time.Second)
			if values, err := w.readCut(2, w.openCut(2), ""); len(values) != keysInTables {
				t.Errorf("the next backup has %d keys: %v", len(values), err)
			}
		})
	}
}

func TestFollowerKeepsReplicaWhenTransferSourceTurnsOutCorrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldWithTables(t, 1, 2)
		defer w.close()
		flipBitAt(t, w.node(1).disk, 8, 10)
		follower := w.node(2).replicas
		slot := follower.slot(0)

		follower.reportCorruption(0, slot, errInCorruptTable)
		w.wait(scrubDelay/2, "the transfer has failed", func() bool { return w.node(1).Status().Damaged > 0 })
		time.Sleep(time.Second)

		if follower.slot(0) != slot {
			t.Error("the follower has given up its copy")
		}
	})
}

func TestSoleReplicaRejectsWritesWhenCorruptionBlocksCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := vfs.NewMem()
		disk := &slowCompactions{FS: files} // for its small memtables
		h, closeAll := openOn(t, disk, nil)
		put := func(i, copies int) error {
			value := strings.Repeat(incompressibleValue(i), copies)
			_, _, err := h.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte(tableKey(i)), Value: []byte(value)})
			return err
		}
		for i := range 40 {
			harness.Must(t, put(i, 1))
		}
		closeAll()
		flipBit(t, files)
		h, closeAll = openOn(t, disk, nil)
		defer closeAll()

		var err error
		for i := 0; err == nil && i < 500 && h.cfg.Store.CompactionDebt() < 0.9; i++ {
			err = put(0, 100)
			time.Sleep(tickInterval)
		}

		if !errors.Is(err, partition.ErrNoSpace) || !h.Status().Corruption.BlocksWrites {
			t.Errorf("got %v, and %+v", err, h.Status().Corruption)
		}
		res, err := h.Get(t.Context(), []byte(tableKey(1)), 64<<10)
		harness.Must(t, err)
		res.Close()
	})
}

func TestNodeExitsOnlyOnceCorruptionBlocksItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 3, nodes: 3})
		defer w.close()
		exit := make(chan error, 1)
		w.edit = func(c *Config) { c.Fatal = func(err error) { exit <- err } }

		// Each restart flushes a table of level 0, with records that no other node can replace.
		disk := w.node(3).disk
		addTable := func(round, records int) {
			for i := range records {
				harness.Must(t, w.node(3).cfg.Store.SetMeta(map[string][]byte{tableKey(i): []byte(incompressibleValue(i))}))
			}
			w.shutDown(3)
			w.start(3, disk, partition.Incarnation(2+round))
			time.Sleep(time.Second)
		}
		addTable(0, 40)
		flipBit(t, disk)
		for round := 1; round < 22 && len(exit) == 0; round++ {
			addTable(round, 1)
		}

		if d := w.node(3).cfg.Store.Corruption(); len(exit) == 0 || !d.BlocksWrites {
			t.Errorf("got %d exits, and %+v", len(exit), d)
		}
	})
}

// worldWithDamagedOnlyReplica has its partition on node 1 alone. Node 2 only routes.
func worldWithDamagedOnlyReplica(t *testing.T) *world {
	w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 2})
	w.fillTables(1)
	flipBit(t, w.node(1).disk)
	return w
}

func TestScansOfCorruptSoleReplicaFailImmediately(t *testing.T) {
	for name, scan := range map[string]func(w *world, through id) error{
		"listing": func(w *world, through id) error {
			l := partition.Listing{Bytes: 1 << 20}
			for {
				page, err := w.node(through).List(w.t.Context(), l)
				if err != nil || page.Next == nil {
					return err
				}
				l.After = page.Next
			}
		},
		"count": func(w *world, through id) error {
			return w.node(through).Count(w.t.Context(), partition.Listing{}, func(int) error { return nil })
		},
		"snapshot": func(w *world, through id) error {
			_, err := w.snapshot(through, func() {})
			return err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := worldWithDamagedOnlyReplica(t)
			defer w.close()

			for _, through := range []id{1, 2} {
				start := time.Now()
				err := scan(w, through)
				if !errors.Is(err, partition.ErrOnlyReplicaCorrupt) || time.Since(start) > time.Second {
					t.Errorf("%s through node %d, after %v: %v", name, through, time.Since(start), err)
				}
			}
		})
	}
}

// A put with a TTL reads the old record only to clean up the expiry index, so corruption must not fail it. Restores
// depend on this.
func TestBatchedPutWithTTLReplacesCorruptKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldWithDamagedOnlyReplica(t)
		defer w.close()

		for i := range keysInTables {
			put := &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: []byte(tableKey(i)), Value: []byte("new"), TTL: time.Hour}}
			w.node(2).Batch(t.Context(), []*partition.Request{put})
			harness.Must(t, put.Err)
			w.expect(2, tableKey(i), "new")
		}
	})
}
