package capacity

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const testMemory = 24 << 20

// memoryNode is an in-memory store with three replicas, and its Manager.
type memoryNode struct {
	*testing.T
	*Manager
	slots [3]storage.Slot
}

func newMemoryNode(t *testing.T) *memoryNode {
	n := &memoryNode{T: t}
	log := slog.New(slog.DiscardHandler)
	store, err := storage.Open(storage.Options{Memory: testMemory, Logger: log})
	n.must(err)
	t.Cleanup(func() { n.must(store.Close()) })
	disk, err := limits.OpenDisk(store, "", 0, limits.Memory{}, log)
	n.must(err)
	n.Manager = New(store, disk, 0, log)
	n.updateRepairReserve()
	for i := range n.slots {
		n.slots[i], err = store.Create(1, partition.ID(i))
		n.must(err)
	}
	return n
}

func (n *memoryNode) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// write stores count values of that size in each slot, taking turns as clients do. A size of 0 deletes the values.
func (n *memoryNode) write(count, size int, slots ...storage.Slot) {
	b, value := n.store.NewBatch(), make([]byte, size)
	for i := range count {
		for _, slot := range slots {
			b.Put(slot, partition.KeyState{Key: fmt.Append(nil, i), Found: size > 0, Value: value})
		}
	}
	n.must(b.Commit())
}

func (n *memoryNode) admitsNewReplica(bytes int) bool {
	row := partition.Row{Primary: 2, InSync: []partition.NodeID{2}, MinInSync: 1}
	return n.Admits(1)(&partition.Map{Level: partition.NewestLevel, Rows: []partition.Row{row}}, 0, bytes)
}

func TestFreedMemoryIsAvailableForNewReplicas(t *testing.T) {
	const replicaBytes = testMemory / 4
	for _, valueBytes := range []int{100_000, 1000} { // a chunk for each value, or chunks that the replicas share
		synctest.Test(t, func(t *testing.T) {
			n := newMemoryNode(t)
			n.write(replicaBytes/valueBytes, valueBytes, n.slots[:]...)
			if n.admitsNewReplica(replicaBytes / 2) {
				t.Fatalf("values of %d bytes: three replicas leave space for more", valueBytes)
			}

			b := n.store.NewBatch()
			b.Drop(1, 0, n.slots[0])
			n.must(b.Commit())
			time.Sleep(time.Second) // the records are freed in the background
			n.must(n.store.Reclaim(t.Context(), false))
			if !n.admitsNewReplica(replicaBytes / 2) {
				headroom, _ := n.headroom()
				t.Errorf("values of %d bytes: the headroom is %d after %d bytes were deleted", valueBytes, headroom, replicaBytes)
			}
		})
	}
}

// A new replica cannot reuse retained memory if its values have another size.
func TestRetainedMemoryDoesNotMakeNodeFull(t *testing.T) {
	n := newMemoryNode(t)
	n.write(testMemory/2/100_000, 100_000, n.slots[0])
	n.write(testMemory/2/100_000, 0, n.slots[0])
	if n.store.RetainedBytes() < testMemory/2 {
		t.Fatalf("only %d bytes are retained", n.store.RetainedBytes())
	}

	n.write(testMemory/2/200_000, 200_000, n.slots[1])
	free, _, err := n.store.Space()
	if err != nil || free < testMemory/3 || n.store.RetainedBytes() > 0 {
		t.Errorf("half of the memory is in use, but %d bytes are free and %d retained, %v", free, n.store.RetainedBytes(), err)
	}
}

func TestFullNodeReleasesMemoryOfDeletedValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, valueBytes = testMemory / 4 / 1000, 1000
		n := newMemoryNode(t)
		n.write(count, valueBytes, n.slots[:]...)
		n.write(count, 0, n.slots[0])
		n.must(n.store.Reclaim(t.Context(), true))
		if !n.admitsNewReplica(testMemory / 8) {
			t.Error("a third of the values were deleted, but their memory is not available")
		}
	})
}

// Chunks take no new records while they are being emptied, so values that are written meanwhile need more memory.
func TestReplacingDeletedValuesTakesNoMoreMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { newMemoryNode(t).expectReplacedValuesTakeNoMoreMemory() })
}

// A node empties fuller chunks after it has dropped a replica, but only for a limited number of checks.
func TestReplacingDeletedValuesTakesNoMoreMemoryLongAfterDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemoryNode(t)
		dropped, err := n.store.Create(1, partition.ID(len(n.slots)))
		n.must(err)
		n.write(1, 1000, dropped)
		b := n.store.NewBatch()
		b.Drop(1, partition.ID(len(n.slots)), dropped)
		n.must(b.Commit())

		for range 60 {
			time.Sleep(time.Second)
			n.must(n.store.Reclaim(t.Context(), false))
		}
		n.expectReplacedValuesTakeNoMoreMemory()
	})
}

// expectReplacedValuesTakeNoMoreMemory deletes a replica's values, and writes them again while the store reclaims memory.
func (n *memoryNode) expectReplacedValuesTakeNoMoreMemory() {
	n.Helper()
	const count, valueBytes = testMemory / 4 / 1000, 1000
	n.write(count, valueBytes, n.slots[:]...)
	before, _, _ := n.store.Space()

	n.write(count, 0, n.slots[0])
	reclaimed := make(chan error, 1)
	go func() { reclaimed <- n.store.Reclaim(n.Context(), false) }()
	synctest.Wait()
	n.write(count, valueBytes, n.slots[0])
	free, _, _ := n.store.Space()
	n.must(<-reclaimed)
	if free < before-1<<20 {
		n.Errorf("%d bytes were free before the values were replaced, but only %d afterwards", before, free)
	}
}
