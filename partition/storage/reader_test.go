package storage_test

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/soak"
)

func TestPagedKeyScanReturnsEachKeyOnce(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	keys := []string{"a", "a\x00", "a\x00\x00", "ab", "b", "\xff", "\xff\xff"}
	commit(t, s, func(b *storage.Batch) {
		for i, k := range keys {
			b.Append(slot, put(1, partition.Seq(i+1), k, k), 0)
		}
	})

	var got []string
	for after := []byte(nil); ; {
		seen := 0
		err := s.Keys(slot, storage.KeyAfter(after), func(key []byte, r partition.Record) bool {
			if !bytes.Equal(key, r.Value) {
				t.Errorf("key %q has value %q", key, r.Value)
			}
			got = append(got, string(key))
			after = bytes.Clone(key)
			seen++
			return seen < 2
		})
		if err != nil {
			t.Fatal(err)
		}
		if seen == 0 {
			break
		}
	}

	if strings.Join(got, "|") != strings.Join(keys, "|") {
		t.Errorf("two at a time: %q, want %q", got, keys)
	}
}

// valueOf returns the value of a key, or "-" for a tombstone or a missing key.
func valueOf(t testing.TB, s *storage.Store, slot storage.Slot, key string) string {
	t.Helper()
	r, found, closer, err := s.Get(slot, []byte(key), math.MaxInt)
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	if !found || r.Tombstone {
		return "-"
	}
	return string(r.Value)
}

// A key may be overwritten between the read of its record and the reads of its segments.
func TestLargeValueReadIsAtomicUnderOverwrites(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		versions := []string{strings.Repeat("a", 70_000), "small", strings.Repeat("b", 80_000)}
		seq := partition.Seq(0)
		write := func() {
			commit(t, s, func(b *storage.Batch) {
				seq++
				b.Append(slot, put(1, seq, "k", versions[int(seq)%len(versions)]), 0)
			})
		}
		write()

		var done atomic.Bool
		var readers sync.WaitGroup
		for range 4 {
			readers.Go(func() {
				for !done.Load() {
					if got := valueOf(t, s, slot, "k"); !slices.Contains(versions, got) {
						t.Errorf("read %d bytes: %.10s", len(got), got)
						return
					}
				}
			})
		}

		for range soak.Size(500, 3000) {
			write()
		}
		done.Store(true)
		readers.Wait()
	})
}
