package storage

import (
	"bytes"
	"testing"
)

// A comparison of the key cannot tell that a record is gone, because the value that overwrites it may contain that key.
func TestRecordRingForgetsOverwrittenRecord(t *testing.T) {
	ring := newRecordRing(minRingSets * bytesPerSet)
	key := []byte("k")
	ring.add(0, key, []byte("value"))

	lookalike := bytes.Repeat(key, 3000)
	ring.add(1, []byte("k1"), lookalike)
	if ring.find(0, key) == nil {
		t.Fatal("the record is gone before the ring is full")
	}

	ring.add(2, []byte("k2"), lookalike)
	if entry := ring.find(0, key); entry != nil {
		t.Errorf("got %q, want a miss", ring.value(entry))
	}
}

func TestRecordRingComparesKeysWithEqualHashes(t *testing.T) {
	const hash = 7
	ring := newRecordRing(minRingSets * bytesPerSet)
	ring.add(hash, []byte("key"), []byte("value"))

	for _, other := range []string{"ke", "kex", "keyv"} {
		if entry := ring.find(hash, []byte(other)); entry != nil {
			t.Errorf("%s: got %q, want a miss", other, ring.value(entry))
		}
	}
}
