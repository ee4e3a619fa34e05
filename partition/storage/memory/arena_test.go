package memory

import (
	"bytes"
	"testing"
)

// Bytes returns the bytes allocated to records, including the unused rest of their slots.
func (a *Arena) Bytes() (n int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if table := a.table.Load(); table != nil {
		for _, c := range (*table)[1:] {
			if n += int64(c.slotSize * c.live); c.slotSize == 0 && c.refCount.Load() > 0 {
				n += int64(len(c.bytes))
			}
		}
	}
	return n
}

func put(t *testing.T, a *Arena, size int) ref {
	t.Helper()
	r, err := a.put(nil, [][]byte{make([]byte, size-headerLen)}, 0)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A freed slot is reused for its size class, and an empty chunk for any class.
func TestArenaReusesFreedSlotsAndChunks(t *testing.T) {
	a := new(Arena)
	fill := func(n, size int) (all []ref) {
		for range n {
			all = append(all, put(t, a, size))
		}
		return all
	}

	const small, perChunk = 128, chunkBytes / 128
	all := fill(10*perChunk, small)
	expect := func(what string, chunks int, bytes int64) {
		t.Helper()
		if got := len(*a.table.Load()) - 1; got != chunks || a.Bytes() != bytes {
			t.Errorf("%s: %d chunks with %d bytes, want %d with %d", what, got, a.Bytes(), chunks, bytes)
		}
	}
	expect("full", 10, 10<<20)

	for i := 0; i < len(all); i += 2 {
		a.free(all[i])
	}
	expect("half of each", 10, 5<<20)
	again := fill(5*perChunk, small)
	expect("full again", 10, 10<<20)

	for i := 1; i < len(all); i += 2 {
		again = append(again, all[i])
	}
	for _, r := range again {
		a.free(r)
	}
	expect("empty", 10, 0)

	fill(10*chunkBytes/maxSlotBytes, maxSlotBytes)
	expect("of another size", 10, 10<<20)
}

func TestSizeClassesWasteAtMostAnEighth(t *testing.T) {
	for size := headerLen; size <= 64<<20; size += size/100 + 1 {
		a := new(Arena)
		r, b, err := a.alloc(size)
		if err != nil {
			t.Fatal(err)
		}
		if waste := len(b) - size; waste < 0 || waste > max(15, size/8) {
			t.Errorf("%d bytes for a record of %d", len(b), size)
		}
		a.free(r)
		if n := a.Bytes(); n != 0 {
			t.Errorf("%d bytes are left of a record of %d", n, size)
		}
		a.Close()
	}
}

// A large record is not copied for its reader, so it must outlive an overwrite.
func TestLargeRecordIsPinnedWhileRead(t *testing.T) {
	a := new(Arena)
	m := New(a)
	set := func(b byte) {
		m.Lock()
		defer m.Unlock()
		if err := m.Set([]byte("k"), bytes.Repeat([]byte{b}, maxSlotBytes)); err != nil {
			t.Fatal(err)
		}
	}
	set('1')
	old, closer := m.Get([]byte("k"))
	set('2')
	if !bytes.Equal(old, bytes.Repeat([]byte("1"), maxSlotBytes)) {
		t.Error("the old value changed while it was read")
	}
	closer.Close()
	for range 10 {
		set('3')
	}
	if n := len(*a.table.Load()) - 1; n > 2 {
		t.Errorf("%d chunks for one record", n)
	}
}

// Some freed memory is retained for reuse, and the rest is released.
func TestRetainedMemoryIsBounded(t *testing.T) {
	a := new(Arena)
	const size = 3 << 20
	var all []ref
	for range 2 * maxRetainedBytes / size {
		all = append(all, put(t, a, size))
	}
	for _, r := range all {
		a.free(r)
	}
	if a.retainedBytes > maxRetainedBytes || a.retainedBytes < maxRetainedBytes-size {
		t.Errorf("%d bytes are retained, want about %d", a.retainedBytes, maxRetainedBytes)
	}
	for range all {
		put(t, a, size)
	}
	if a.retainedBytes != 0 || len(*a.table.Load())-1 != len(all) {
		t.Errorf("%d bytes count as retained that are in use; %d chunks for %d records", a.retainedBytes, len(*a.table.Load())-1, len(all))
	}
}
