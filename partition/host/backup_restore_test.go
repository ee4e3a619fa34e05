package host

import (
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
)

// A restore brings a value back with the version that it had, unless there is a later one.
func TestRestoreKeepsVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		old := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("old")}).Timestamp
		late := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("late")}).Timestamp
		restore := partition.Op{Kind: partition.OpRestore, Key: []byte("k"), Value: []byte("old"), Timestamp: old}
		if out := w.write(2, restore); !out.Failed || out.Timestamp != late {
			t.Errorf("over a later value: got %+v, want that it stays", out)
		}
		w.del(1, "k")
		for range 2 {
			if out := w.write(3, restore); out.Failed || out.Timestamp != old {
				t.Errorf("over nothing, or itself: got %+v, want version %d", out, old)
			}
		}
		w.expect(1, "k", "old")
		restore.Value, restore.Timestamp = []byte("late"), late+1_000_000_000
		w.write(2, restore)
		if out := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte("k")}); out.Timestamp <= restore.Timestamp {
			t.Errorf("a put after version %d has version %d", restore.Timestamp, out.Timestamp)
		}
	})
}

// A node that is standalone after a leave keeps a tombstone for each deleted key. A tombstone is not a value, so a
// restore brings the key back.
func TestRestoreOverwritesTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := standaloneWithTombstones(t)
		defer w.close()
		old := w.write(1, partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("old")}).Timestamp
		w.del(1, "k")
		out := w.write(1, partition.Op{Kind: partition.OpRestore, Key: []byte("k"), Value: []byte("old"), Timestamp: old})
		if out.Failed || out.Timestamp <= old {
			t.Errorf("got %+v, want a version above %d: a node that joins may bring a value from before the delete", out, old)
		}
		w.expect(1, "k", "old")
	})
}
