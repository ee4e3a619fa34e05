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
