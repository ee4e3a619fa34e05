package storage_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// buildIndex gives generation 1 a complete index.
func buildIndex(t testing.TB, s *storage.Store) {
	t.Helper()
	must(t, s.CreateIndex(1))
	finishIndex(t, s)
}

// finishIndex runs the rest of the build and the sweeps, and returns the bytes that they have read.
func finishIndex(t testing.TB, s *storage.Store) (total int) {
	t.Helper()
	for s.Index().NeedsUpkeep() {
		read, _, _, err := s.AdvanceIndex(1 << 20)
		must(t, err)
		total += read
	}
	return total
}

// indexed returns the first keys in the index of generation 1.
func indexed(s *storage.Store, limit int) (keys []string, err error) {
	err = s.IndexedKeys(1, nil, nil, storage.Ascending, func(key []byte, _ storage.Slot, _ bool) bool {
		keys = append(keys, string(key))
		return len(keys) < limit
	})
	return keys, err
}

// The bytes on disk, as doc.go specifies them.
func TestIndexLayoutOnDisk(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	dropped, slot := create(t, s, 8, 0), create(t, s, 8, 1)
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", "value"), 0) })
	must(t, s.CreateIndex(8))
	commit(t, s, func(b *storage.Batch) {
		b.Drop(8, 0, dropped)
		b.Put(slot, partition.KeyState{Key: []byte("t"), Found: true, Expires: 9})
	})
	_, _, _, err := s.AdvanceIndex(1)
	must(t, err)
	closeStore(t, s)
	got := dumpDB(t, fs)
	for _, want := range []string{
		"0000000000000000" + "02 -> 04\n", // the next slot
		// Generation, slot, dropped replicas, and the build's slot and key.
		"0000000000000000" + "07 -> 08" + "03" + "01" + "02" + "6b00\n",
		"0000000000000003" + "10" + "6b -> 04\n",
		"0000000000000003" + "10" + "74 -> 05\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("database holds\n%s\nwant in it\n%s", got, want)
		}
	}
}

func TestIndexBuildResumesAfterRestart(t *testing.T) {
	m := newMeasured(t)
	m.load("k/", 100, 100)
	must(t, m.CreateIndex(1))
	whole := finishIndex(t, m.Store)
	must(t, m.CreateIndex(1))
	before, _, _, err := m.AdvanceIndex(whole / 3)
	must(t, err)
	m.restart()
	after := finishIndex(t, m.Store)
	if before > whole/2 || before+after != whole {
		t.Errorf("the build read %d bytes before the restart and %d after it, want a third and the rest of %d", before, after, whole)
	}
}

func TestIndexBelongsToOneDataGenerationAndIsDroppedWithIt(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		buildIndex(t, s)
		if !s.HasIndex(1) || s.HasIndex(2) {
			t.Errorf("generation 1 has an index: %t, generation 2: %t", s.HasIndex(1), s.HasIndex(2))
		}
		must(t, s.DropGeneration(1, nil))
		if s.Index().Exists {
			t.Error("the index has outlived its generation")
		}
	})
}

func TestScanAndBuildStopUsingIndexThatIsReplacedOrDropped(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		load(t, s, createSlots(t, s, 2), "k/", 40, 1)
		buildIndex(t, s)
		err := s.IndexedKeys(1, nil, nil, storage.Ascending, func([]byte, storage.Slot, bool) bool {
			must(t, s.CreateIndex(1))
			return true
		})
		if !errors.Is(err, storage.ErrNoIndex) {
			t.Errorf("got %v, want %v", err, storage.ErrNoIndex)
		}
		must(t, s.AdvanceIndexAround(1<<20, func() { must(t, s.DropIndex(t.Context())) }))
		must(t, s.CreateIndex(1))
		if s.IndexBytes() > 0 {
			t.Errorf("a step has written %d bytes for a dropped index", s.IndexBytes())
		}
	})
}

func TestIndexSpaceIsCountedAndFreed(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		const keys = 2000
		load(t, s, createSlots(t, s, 4), "k/", keys, 1)
		_, without := s.Sizes()
		estimate, err := s.EstimateIndex(1)
		must(t, err)
		buildIndex(t, s)
		must(t, s.Reclaim(t.Context(), true))
		size := s.IndexBytes()
		if size < keys || size > estimate {
			t.Errorf("the index of %d keys takes %d bytes, and was estimated at %d", keys, size, estimate)
		}
		_, with := s.Sizes()
		must(t, s.DropIndex(t.Context()))
		_, after := s.Sizes()
		if s.InMemory() && (with < without+uint64(size) || after != with-uint64(size)) {
			t.Errorf("the store takes %d bytes, %d with an index of %d, and %d after its drop", without, with, size, after)
		}
	})
}

func TestDroppingIndexFreesDiskSpace(t *testing.T) {
	m := newMeasured(t)
	m.load("k/", 2000, 1)
	m.settle()
	without, err := m.fs.TableBytes(dir)
	must(t, err)
	buildIndex(t, m.Store)
	m.settle()
	size := m.IndexBytes()
	must(t, m.DropIndex(t.Context()))
	m.restart() // Pebble removes files in the background
	after, err := m.fs.TableBytes(dir)
	if err != nil || after > without+size/2 {
		t.Errorf("the tables take %d bytes, and %d after the drop of an index of %d: %v", without, after, size, err)
	}
}

func TestOverwritesAndSweepsLeaveNoGarbageInIndex(t *testing.T) {
	m := newMeasured(t)
	buildIndex(t, m.Store)
	expectWalked := func(after string, want uint64) {
		t.Helper()
		got, err := m.IndexWalked()
		if err != nil || got != want {
			t.Errorf("after %s a scan steps over %d entries, want %d: %v", after, got, want, err)
		}
	}
	for range 50 {
		m.load("k/", 1, 1)
	}
	expectWalked("overwrites", 1)

	load(t, m.Store, m.slots[1:2], "d/", 6000, 1)
	commit(t, m.Store, func(b *storage.Batch) { b.Drop(1, 1, m.slots[1]) })
	m.load("k/", 1, 2<<20) // so that the deletes are a small part of the store's bytes
	m.settle()
	finishIndex(t, m.Store)
	must(t, m.Flush())
	m.reclaim(false)
	expectWalked("a sweep", 1)
}

func TestCorruptIndexIsNotUsedAndCanBeRebuilt(t *testing.T) {
	const keys = 2000
	for name, corrupt := range map[string]func(fs *vfs.MemFS, oldFiles []string){
		"entry": func(fs *vfs.MemFS, _ []string) {
			overwrite(t, fs, nthKey("k/", 7), func([]byte) []byte { return nil })
		},
		"table": func(fs *vfs.MemFS, oldFiles []string) {
			for _, name := range listFiles(t, fs) {
				if strings.HasSuffix(name, ".sst") && !slices.Contains(oldFiles, name) {
					content := fileBuffer(t, fs, name)
					content[len(content)/2] ^= 1
				}
			}
		},
	} {
		fs := vfs.NewMem()
		s := openNoCleanup(t, fs)
		slots := createSlots(t, s, 2)
		load(t, s, slots, "k/", keys, 1)
		must(t, s.Flush())
		oldFiles := listFiles(t, fs)
		buildIndex(t, s)
		must(t, s.Flush())
		closeStore(t, s)
		corrupt(fs, oldFiles)

		s = open(t, fs)
		_, err := indexed(s, keys)
		if !errors.Is(err, storage.ErrNoIndex) || errors.Is(err, storage.ErrCorrupt) || s.HasIndex(1) {
			t.Errorf("corrupt %s: got %v and %+v, want only %v", name, err, s.Index(), storage.ErrNoIndex)
		}
		buildIndex(t, s)
		repair(t, s)
		got, err := indexed(s, keys)
		if err != nil || len(got) != keys {
			t.Errorf("corrupt %s: the new index has %d of %d keys: %v", name, len(got), keys, err)
		}
	}
}

func TestIndexBuildDoesNotHideCorruptRecordFromListings(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	load(t, s, createSlots(t, s, 1), "k/", 1, 1)
	closeStore(t, s)
	overwrite(t, fs, nthKey("k/", 0), func(v []byte) []byte { return v[1:] })
	s = open(t, fs)
	buildIndex(t, s)
	mustBeRead := false
	must(t, s.IndexedKeys(1, nil, nil, storage.Ascending, func(_ []byte, _ storage.Slot, mayExpire bool) bool {
		mustBeRead = mayExpire
		return true
	}))
	if !mustBeRead {
		t.Error("a listing would not read the corrupt record")
	}
}
