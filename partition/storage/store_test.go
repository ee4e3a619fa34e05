package storage_test

import (
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
)

func TestOpenRejectsUnusableDirectory(t *testing.T) {
	root := t.TempDir()
	file := filepath.Join(root, "file")
	if err := os.WriteFile(file, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{file, filepath.Join(file, "below")} {
		_, err := storage.Open(storage.Options{Dir: dir})
		if !errors.Is(err, storage.ErrNotDirectory) || !strings.Contains(err.Error(), dir) {
			t.Errorf("%s: %v, want %v", dir, err, storage.ErrNotDirectory)
		}
	}
	if content, err := os.ReadFile(file); err != nil || string(content) != "mine" {
		t.Errorf("the file holds %q, %v", content, err)
	}
	refused := func(name string, fs vfs.FS, want error) {
		t.Helper()
		if s, err := storage.Open(options(fs)); !errors.Is(err, want) {
			t.Errorf("%s: %v, %v, want %v", name, s, err, want)
		}
	}

	layout := vfs.NewMem()
	closeStore(t, openNoCleanup(t, layout))
	withPebble(t, layout, func(db *pebble.DB) {
		newer := binary.AppendUvarint(nil, 2)
		if err := db.Set([]byte{0, 0, 0, 0, 0, 0, 0, 0, 1}, newer, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	})
	refused("newer layout", layout, storage.ErrNewerFormat)

	files := vfs.NewMem()
	closeStore(t, openNoCleanup(t, files))
	marker, _, err := atomicfs.LocateMarker(files, dir, "format-version")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(marker.Move("999"), marker.Close()); err != nil {
		t.Fatal(err)
	}
	refused("newer files", files, storage.ErrNewerFormat)

	foreign := vfs.NewMem()
	withPebble(t, foreign, func(db *pebble.DB) {
		if err := db.Set([]byte("somebody's"), []byte("data"), pebble.Sync); err != nil {
			t.Fatal(err)
		}
	})
	refused("somebody else's database", foreign, storage.ErrNotStore)
}

func TestOpenInitializesEmptyDatabase(t *testing.T) {
	fs := vfs.NewMem()
	withPebble(t, fs, func(*pebble.DB) {}) // as a crash during the first Open leaves it
	s := open(t, fs)
	create(t, s, 1, 0)
}

func TestGetReturnsCommittedRecords(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 3)
	other := create(t, s, 1, 4)
	keys := []string{"a", "\x00", "with/slash and space", strings.Repeat("\xff", 4<<10), "empty value", "deleted", "tombstoned"}
	values := []string{"1", "nul", "", strings.Repeat("v", 16<<20), "", "x", "x"}
	commit(t, s, func(b *storage.Batch) {
		for i, k := range keys {
			b.Append(slot, put(1, partition.Seq(i+1), k, values[i]), 0)
		}
		n := partition.Seq(len(keys))
		b.Append(slot, remove(1, n+1, "deleted", false), n)
		b.Append(slot, remove(1, n+2, "tombstoned", true), n)
		b.Append(other, put(1, 1, "a", "of another replica"), 0)
	})

	for i, k := range keys {
		r, found, closer, err := s.Get(slot, []byte(k), math.MaxInt)
		switch {
		case err != nil:
			t.Fatal(err)
		case k == "deleted":
			if found {
				t.Errorf("%q is still there: %+v", k, r)
			}
		case k == "tombstoned":
			if !found || !r.Tombstone || len(r.Value) != 0 || r.Timestamp != 1009 {
				t.Errorf("%q: %+v, found %t, want a tombstone at 1009", k, r, found)
			}
		case !found || r.Tombstone || string(r.Value) != values[i] || r.Timestamp != partition.Timestamp(1001+i):
			t.Errorf("%.20q: value of %d bytes at %d, found %t, want %d bytes", k, len(r.Value), r.Timestamp, found, len(values[i]))
		}
		if err := closer.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if got, want := dumpReplica(t, s, other), "\"a\"@1001 = \"of another replica\"\n1/1 \"a\"\n"; got != want {
		t.Errorf("other replica holds %s, want %s", got, want)
	}
}

// A synctest bubble ends only when all its goroutines have exited.
func TestCloseLeaksNoGoroutines(t *testing.T) {
	for name, o := range map[string]storage.Options{
		"on disk":   options(vfs.NewMem()),
		"in memory": inMemory(),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, err := storage.Open(o)
				if err != nil {
					t.Fatal(err)
				}
				slot := create(t, s, 1, 0)
				for seq := range partition.Seq(30) { // enough to be flushed and compacted
					commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, seq+1, "k", string(make([]byte, 1<<20))), seq) })
				}
				time.Sleep(time.Hour)
				closeStore(t, s)
			})
		})
	}
}

func TestMetadataChangesSurviveRestart(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	set := func(m map[string][]byte) {
		if err := s.SetMeta(m); err != nil {
			t.Fatal(err)
		}
	}
	set(map[string][]byte{"a": []byte("1"), "b": {}, "": []byte("nameless")})
	set(map[string][]byte{"a": nil, "c": []byte("3")})
	closeStore(t, s)
	s = open(t, fs)
	for name, want := range map[string]string{"a": "none", "b": "", "c": "3", "d": "none", "": "nameless"} {
		v, found, err := s.Meta(name)
		got := string(v)
		if !found {
			got = "none"
		}
		if err != nil || got != want {
			t.Errorf("%q: %q, %v, want %q", name, got, err, want)
		}
	}
}

func TestStoreReportsFreeSpaceAndItsOwnSize(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	if free, _, err := s.Space(); err != nil || free != math.MaxUint64 {
		t.Errorf("of a file system that does not say: %d, %v", free, err)
	}

	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 0, TotalBytes: 10})
	if free, _, err := s.Space(); err != nil || free != 0 {
		t.Errorf("full disk: %d, %v", free, err)
	}
	if disk, memory := s.Sizes(); disk == 0 || memory == 0 {
		t.Errorf("%d bytes on disk, %d in memory", disk, memory)
	}

	inMemory, err := storage.Open(inMemory())
	if err != nil {
		t.Fatal(err)
	}
	defer closeStore(t, inMemory)
	if free, _, err := inMemory.Space(); err != nil || free != math.MaxUint64 {
		t.Errorf("without a disk: %d, %v", free, err)
	}
	if disk, memory := inMemory.Sizes(); disk != 0 || memory == 0 {
		t.Errorf("without a disk %d bytes are on disk, %d in memory", disk, memory)
	}

	onDisk, err := storage.Open(storage.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer closeStore(t, onDisk)
	if free, _, err := onDisk.Space(); err != nil || free == 0 || free == math.MaxUint64 {
		t.Errorf("on disk: %d, %v", free, err)
	}
}

// An operator who has written keys looks at the size, to see that they have arrived.
func TestSizeOnDiskIncludesWAL(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 3)
	before, _ := s.Sizes()
	const size = 10_000
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", strings.Repeat("v", size)), 0) })
	if after, _ := s.Sizes(); after < before+size || after > before+2*size {
		t.Errorf("the store had %d bytes, and has %d after a value of %d", before, after, size)
	}
}

// A node that only serves reads must survive when others fill its disk to the last byte.
func TestProbeIsSkippedOnFullDisk(t *testing.T) {
	fs := vfs.NewMem()
	var none bool
	s := openNoCleanup(t, errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if none && op.Kind == errorfs.OpFileWrite {
			return syscall.ENOSPC
		}
		return nil
	})))
	for _, step := range []struct {
		none bool
		free uint64
		want error
	}{{false, 1 << 30, nil}, {true, 0, nil}, {true, 1 << 30, storage.ErrFailed}} {
		none = step.none
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: step.free, TotalBytes: 100 << 30})
		if err := s.Probe(); !errors.Is(err, step.want) {
			t.Errorf("%d bytes free: %v, want %v", step.free, err, step.want)
		}
	}
	s.Close()
}

// A node without writes still probes its disk, and a start after a crash reads the whole WAL.
func TestWALStaysBoundedUnderRepeatedDiskProbes(t *testing.T) {
	const probeBytes, memTableBytes = 38, 64 << 10
	o := options(storagetest.ShortWALs(vfs.NewMem()))
	o.Memory = 6 * memTableBytes
	s, err := storage.Open(o)
	must(t, err)
	defer closeStore(t, s)

	for range 4 {
		for range memTableBytes / probeBytes / 2 {
			must(t, s.Probe())
		}
		must(t, s.Reclaim(t.Context(), false))
		if size := s.WALBytes(); size > memTableBytes {
			t.Fatalf("the WAL has %d bytes, want no more than the memtable's %d", size, memTableBytes)
		}
	}
}
