package memory

import (
	"math"
	"strconv"
	"testing"
)

// However often a key is overwritten, a snapshot pins only the one value that it sees.
func TestSnapshotPinsOnlyItsOwnRecords(t *testing.T) {
	const size = 1000
	m := New(new(Arena))
	set := func() {
		m.Lock()
		defer m.Unlock()
		if err := m.Set([]byte("key"), make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}

	set()
	first := m.Snapshot()
	for range 100 {
		set()
	}
	second := m.Snapshot()
	for range 100 {
		set()
	}
	if n := m.arena.Bytes(); n > 3*2*size {
		t.Errorf("two snapshots and a map of one record have %d bytes", n)
	}

	first.Close()
	second.Close()
	if n := m.arena.Bytes(); n > 2*size {
		t.Errorf("a map of one record has %d bytes", n)
	}
}

// Ascend stops when f returns false, also between two shards.
func TestIterationStopsWhenCallbackReturnsFalse(t *testing.T) {
	m := New(new(Arena))
	m.Lock()
	for _, key := range []string{"", "\x00", "\x01", "\x01b", "b", "\xff"} {
		if err := m.Set([]byte(key), nil); err != nil {
			t.Fatal(err)
		}
	}
	m.Unlock()
	s := m.Snapshot()
	defer s.Close()
	for want := 1; want <= 6; want++ {
		seen := 0
		s.Ascend(nil, nil, func(_, _ []byte) bool {
			seen++
			return seen < want
		})
		if seen != want {
			t.Errorf("shown %d keys, want %d", seen, want)
		}
	}
}

// Each scan of a replica takes a snapshot. At a thousand scans a second, the version exceeds 32 bits after 50 days.
func TestSnapshotsWorkWhenVersionExceeds32Bits(t *testing.T) {
	m := New(new(Arena))
	set := func(value string) {
		m.Lock()
		defer m.Unlock()
		if err := m.Set([]byte("key"), []byte(value)); err != nil {
			t.Fatal(err)
		}
	}

	set("0")
	m.version = math.MaxUint32
	var snapshots []*Snapshot
	for _, value := range []string{"1", "2", "3"} {
		snapshots = append(snapshots, m.Snapshot())
		set(value)
	}

	for i, s := range snapshots {
		if got, _ := s.Get([]byte("key")); string(got) != strconv.Itoa(i) {
			t.Errorf("snapshot %d has %q, want %d", i, got, i)
		}
		s.Close()
	}
}
