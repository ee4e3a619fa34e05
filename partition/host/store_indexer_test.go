package host

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// awaitIndex waits until a node's key index is in a state.
func (w *world) awaitIndex(on id, want storage.IndexState) {
	w.t.Helper()
	w.wait(time.Minute, fmt.Sprintf("the index of node %d is %s", on, want), func() bool { return w.node(on).Status().Index == want })
}

// awaitIndexEntries waits until a node's key index is ready, and has so many entries.
func (w *world) awaitIndexEntries(on id, want int) {
	w.t.Helper()
	w.wait(time.Minute, fmt.Sprintf("the index of node %d has %d entries", on, want), func() bool {
		n := w.node(on)
		entries := 0
		err := n.cfg.Store.IndexedKeys(n.cfg.Generation, nil, nil, storage.Ascending, func([]byte, storage.Slot, bool) bool {
			entries++
			return true
		})
		return err == nil && entries == want
	})
}

// worldBeforeIndex starts nodes that build no index until allowIndex. Node 1 has two partitions, with keys of 3 KiB.
func worldBeforeIndex(t *testing.T, keys int, edit func(*Config), ids ...id) *world {
	w := &world{t: t, shared: newSharedMap(shape{partitions: 2, replicas: len(ids), nodes: len(ids)}), net: newNetwork(7), nodes: make(map[id]*node)}
	w.edit = func(c *Config) {
		if edit != nil {
			edit(c)
		}
		room := c.IndexRoom
		c.IndexRoom = func() int64 {
			if !w.mayIndex.Load() {
				return -1
			}
			if room == nil {
				return 1 << 40
			}
			return room()
		}
	}
	for _, id := range ids {
		w.start(id, newDiskInMemory(), 1)
	}
	w.writeAll(keys, func(i int) partition.Op {
		return partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, "key", i), Value: []byte(incompressibleValue(i))}
	})
	return w
}

func (w *world) allowIndex() {
	w.mayIndex.Store(true)
}

func (w *world) expectNoIndex(on id, want storage.IndexState) {
	w.t.Helper()
	time.Sleep(time.Second)
	n := w.node(on)
	if n.cfg.Store.Index().Exists || n.Status().Index != want {
		w.t.Fatalf("the index is %s, %+v, want none and %s", n.Status().Index, n.cfg.Store.Index(), want)
	}
}

func TestIndexBuildIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldBeforeIndex(t, 200, func(c *Config) { c.BackgroundRate = indexStepBytes / 2 }, 1)
		defer w.close()
		w.expectNoIndex(1, storage.IndexNoRoom)
		w.allowIndex()
		time.Sleep(time.Second) // which pays for less than half of the data
		w.awaitIndex(1, storage.IndexBuilding)
		w.awaitIndexEntries(1, 200)

		// The node joins another cluster, so its index is obsolete.
		disk := w.kill(1)
		w.edit = func(c *Config) { c.Generation, c.IndexRoom = 2, func() int64 { return -1 } }
		w.start(1, disk, 2)
		w.expectNoIndex(1, storage.IndexNoRoom)
	})
}

//test:race
func TestIndexIsDroppedWhenSpaceIsLow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var spareBytes atomic.Int64
		spareBytes.Store(100)
		w := worldBeforeIndex(t, 20, func(c *Config) { c.IndexRoom = spareBytes.Load }, 1)
		defer w.close()
		w.allowIndex()
		w.expectNoIndex(1, storage.IndexNoRoom)
		spareBytes.Store(1 << 20)
		w.awaitIndexEntries(1, 20)

		spareBytes.Store(-1)
		w.put(1, "key0", strings.Repeat("v", indexCheckBytes))
		synctest.Wait()
		if w.node(1).cfg.Store.Index().Exists {
			t.Error("after a large write, the index waits for its timer")
		}
		w.expectNoIndex(1, storage.IndexNoRoom)
		w.put(1, "meanwhile", "v")
		spareBytes.Store(1 << 20)
		w.expectNoIndex(1, storage.IndexNoRoom) // it backs off
		w.awaitIndexEntries(1, 21)
	})
}

//test:race
func TestIndexFollowsMovingReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldBeforeIndex(t, 20, nil, 1, 2)
		defer w.close()
		w.allowIndex()
		w.awaitIndexEntries(1, 20)
		w.awaitIndexEntries(2, 0)
		w.shared.change(func(m *partition.Map) { m.Settings.Replicas = 1 })
		w.shared.place(spread(2))
		w.awaitIndexEntries(2, 20)
		w.awaitIndexEntries(1, 0)
	})
}

func TestIndexBuildReplacesCorruptReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := worldBeforeIndex(t, 48, nil, 1, 2)
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(20 * time.Second)
		w.start(2, w.kill(2), 2) // which flushes its WAL to tables
		disk := w.kill(2)
		flipBitAt(t, disk, 1, 4)
		w.start(2, disk, 3)
		w.waitUntilPlaced(20 * time.Second)
		w.allowIndex()
		w.awaitIndexEntries(2, 48)
		if w.node(2).Status().CorruptTotal == 0 {
			t.Error("no replica was found damaged")
		}
	})
}
