package memory

import (
	"encoding/binary"
	"testing"
)

// Nearly all memory of deleted records is released, although every chunk has a few survivors.
func TestDefragmentReleasesMemoryAfterDeletes(t *testing.T) {
	a := new(Arena)
	defer a.Close()
	const records, left = 200_000, 100
	m := New(a)
	key := func(i int) []byte { return binary.BigEndian.AppendUint32([]byte{4}, uint32(i)) }
	val := make([]byte, 300)

	m.Lock()
	for i := range records {
		if err := m.Set(key(i), val); err != nil {
			t.Fatal(err)
		}
	}
	m.Unlock()
	full := a.ResidentBytes()
	if a.MarkSparse() {
		t.Error("chunks are sparse although nothing was deleted")
	}

	m.Lock()
	for i := range records {
		if i%left != 0 {
			m.Delete(key(i))
		}
	}
	m.Unlock()
	if a.ResidentBytes() < full-maxRetainedBytes {
		t.Fatal("the records that are left are not in every chunk")
	}
	if !a.MarkSparse() {
		t.Fatal("no chunks are sparse")
	}

	defragmentAll(t, m)
	if got := a.ResidentBytes(); got > maxRetainedBytes+full/left*2 {
		t.Errorf("%d of %d bytes are still resident for %d", got, full, a.Bytes())
	}
	for i := 0; i < records; i += left {
		if _, closer := m.Get(key(i)); closer == nil {
			t.Fatalf("record %d is gone", i)
		}
	}
	if a.MarkSparse() {
		t.Error("chunks are still sparse")
	}
}

func TestSurplusChunksAreEmptiedWithoutAdditionalMemory(t *testing.T) {
	a := new(Arena)
	defer a.Close()
	const records = 12_000
	m := New(a)
	key := func(i int) []byte { return binary.BigEndian.AppendUint32([]byte{4}, uint32(i)) }

	m.Lock()
	for i := range records {
		if err := m.Set(key(i), make([]byte, 1000)); err != nil {
			t.Fatal(err)
		}
	}
	for i := 0; i < records; i += 3 {
		m.Delete(key(i))
	}
	m.Unlock()
	full := a.ResidentBytes()
	if a.MarkSparse() || !a.MarkSurplus() {
		t.Fatal("want surplus chunks, but no sparse ones, after a third of the records were deleted")
	}

	defragmentAll(t, m)
	if got := a.ResidentBytes(); got > full+chunkBytes {
		t.Errorf("the arena grew from %d to %d bytes", full, got)
	}
	a.ReleaseRetained()
	if got := a.ResidentBytes(); got > full*2/3+chunkBytes || a.MarkSurplus() {
		t.Errorf("%d of %d bytes are still resident, or more chunks are surplus", got, full)
	}
}
