package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// importing marks a peer as importing, or not any more.
func (w *world) importing(id id, on bool) {
	w.shared.change(func(m *partition.Map) {
		for i := range m.Peers {
			if m.Peers[i].ID == id {
				m.Peers[i].Importing = on
			}
		}
	})
}

// tombstones returns how many tombstones a node's replicas have.
func (w *world) tombstones(on id) (count int) {
	w.t.Helper()
	for _, c := range w.replicas(on) {
		err := w.node(on).cfg.Store.Keys(c.Slot, nil, func(_ []byte, rec partition.Record) bool {
			if rec.Tombstone {
				count++
			}
			return true
		})
		if err != nil {
			w.t.Fatal(err)
		}
	}
	return count
}

func TestTombstonesAreSweptAfterImport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 50 {
			w.put(1, fmt.Sprint("key", i), "v")
		}
		w.importing(3, true)
		time.Sleep(10 * time.Millisecond)
		for i := range 60 { // the last ten were never there
			w.del(1, fmt.Sprint("key", i))
		}
		time.Sleep(20 * time.Second)
		for n := id(1); n <= 3; n++ {
			if got := w.tombstones(n); got != 60 {
				t.Errorf("while importing, node %d has %d tombstones, want 60", n, got)
			}
		}
		w.put(1, "key1", "again")
		w.importing(3, false)
		w.wait(30*time.Second, "tombstones are swept", func() bool {
			return w.tombstones(1)+w.tombstones(2)+w.tombstones(3) == 0
		})
		w.expect(2, "key1", "again")
		w.expectNone(2, "key2")
	})
}

func TestTombstonesAreKeptOnStandaloneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := standaloneWithTombstones(t)
		defer w.close()
		w.put(1, "key", "v")
		w.del(1, "key")
		time.Sleep(time.Minute)
		if got := w.tombstones(1); got != 1 {
			t.Errorf("%d tombstones, want 1", got)
		}
		w.expectNone(1, "key")
	})
}
