package storage_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// holdEnv makes this test binary another process that has the named directory
// open until its standard input ends.
const holdEnv = "STORAGE_TEST_HOLD"

func TestMain(m *testing.M) {
	held := os.Getenv(holdEnv)
	if held == "" {
		os.Exit(m.Run())
	}
	s, err := storage.Open(storage.Options{Dir: held})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("open")
	io.Copy(io.Discard, os.Stdin)
	if err := s.Close(); err != nil {
		os.Exit(1)
	}
}

// held has another process open dir until release is called, which waits for it.
func held(t *testing.T, dir string) (release func()) {
	t.Helper()
	other := exec.Command(os.Args[0])
	other.Env = append(os.Environ(), holdEnv+"="+dir)
	in, err := other.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := other.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "open\n" {
		t.Fatalf("other process: %q, %v", line, err)
	}
	return func() {
		in.Close()
		if err := other.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestADirectoryInUseIsRefused(t *testing.T) {
	refused := func(t *testing.T, o storage.Options) {
		t.Helper()
		s, err := storage.Open(o)
		if !errors.Is(err, storage.ErrLocked) {
			t.Fatalf("opened twice: %v, %v", s, err)
		}
		if !strings.Contains(err.Error(), "another dht serve runs on this directory") || !strings.Contains(err.Error(), o.Dir) {
			t.Errorf("error does not say what to do: %v", err)
		}
	}
	t.Run("in memory", func(t *testing.T) {
		fs := vfs.NewMem()
		open(t, fs)
		refused(t, options(fs))
	})
	t.Run("by this process", func(t *testing.T) {
		o := options(vfs.Default)
		o.Dir = t.TempDir()
		s, err := storage.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		refused(t, o)
		closeStore(t, s)
		if s, err = storage.Open(o); err != nil {
			t.Fatalf("after the first was closed: %v", err)
		}
		closeStore(t, s)
	})
	t.Run("by another process", func(t *testing.T) {
		o := options(vfs.Default)
		o.Dir = filepath.Join(t.TempDir(), "deep", "down")
		release := held(t, o.Dir)
		refused(t, o)
		release()
		s, err := storage.Open(o)
		if err != nil {
			t.Fatalf("after the other ended: %v", err)
		}
		closeStore(t, s)
	})
}

func TestWhatCannotBeOpened(t *testing.T) {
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
	closeStore(t, openOnly(t, layout))
	raw(t, layout, func(db *pebble.DB) {
		newer := binary.AppendUvarint(nil, 2)
		if err := db.Set([]byte{0, 0, 0, 0, 0, 0, 0, 0, 1}, newer, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	})
	refused("newer layout", layout, storage.ErrNewerFormat)

	files := vfs.NewMem()
	closeStore(t, openOnly(t, files))
	marker, _, err := atomicfs.LocateMarker(files, dir, "format-version")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(marker.Move("999"), marker.Close()); err != nil {
		t.Fatal(err)
	}
	refused("newer files", files, storage.ErrNewerFormat)

	foreign := vfs.NewMem()
	raw(t, foreign, func(db *pebble.DB) {
		if err := db.Set([]byte("somebody's"), []byte("data"), pebble.Sync); err != nil {
			t.Fatal(err)
		}
	})
	refused("somebody else's database", foreign, storage.ErrNotStore)
}

func TestAnEmptyDatabaseIsTakenOver(t *testing.T) {
	fs := vfs.NewMem()
	raw(t, fs, func(*pebble.DB) {}) // as a crash within the first Open leaves it
	s := open(t, fs)
	create(t, s, 1, 0)
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 3)
	other := create(t, s, 1, 4)
	keys := []string{"a", "\x00", "with/slash and blank", strings.Repeat("\xff", 4<<10), "empty value", "deleted", "buried"}
	values := []string{"1", "nul", "", strings.Repeat("v", 16<<20), "", "x", "x"}
	commit(t, s, func(b *storage.Batch) {
		for i, k := range keys {
			b.Append(slot, put(1, partition.Seq(i+1), k, values[i]), 0)
		}
		n := partition.Seq(len(keys))
		b.Append(slot, remove(1, n+1, "deleted", false), n)
		b.Append(slot, remove(1, n+2, "buried", true), n)
		b.Append(other, put(1, 1, "a", "of another copy"), 0)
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
		case k == "buried":
			if !found || !r.Tombstone || len(r.Value) != 0 || r.Stamp != 1009 {
				t.Errorf("%q: %+v, found %t, want a tombstone at 1009", k, r, found)
			}
		case !found || r.Tombstone || string(r.Value) != values[i] || r.Stamp != partition.Stamp(1001+i):
			t.Errorf("%.20q: value of %d bytes at %d, found %t, want %d bytes", k, len(r.Value), r.Stamp, found, len(values[i]))
		}
		if err := closer.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := state(t, s, other), "\"a\"@1001 = \"of another copy\"\n1/1 \"a\"\n"; got != want {
		t.Errorf("other copy holds %s, want %s", got, want)
	}
}

func TestLogRecordsComeBackWhole(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	want := []partition.LogRecord{
		{ID: partition.EntryID{Term: 1, Seq: 1}, Kind: partition.EntryPut, Stamp: 10, Key: []byte("a")},
		{ID: partition.EntryID{Term: 1, Seq: 2}, Kind: partition.EntryDelete, Existed: true, Stamp: 11, Key: []byte("a"),
			Op: partition.OpID{Node: 1 << 63, Incarnation: 2, Counter: math.MaxUint64}},
		{ID: partition.EntryID{Term: 9, Seq: 3}, Kind: partition.EntryTombstone, Import: true, Stamp: 3, Key: []byte{0, 1}},
		{ID: partition.EntryID{Term: 9, Seq: 4}, Kind: partition.EntryPut, Sum: -1 << 63, Stamp: 12, Key: []byte("a")},
	}
	commit(t, s, func(b *storage.Batch) {
		for i := range want {
			b.Append(slot, &partition.Entry{LogRecord: want[i]}, 0)
		}
	})
	for after := range len(want) + 1 {
		i := after
		err := s.Log(slot, partition.Seq(after), func(r partition.LogRecord) bool {
			if i >= len(want) || !bytes.Equal(r.Key, want[i].Key) || r.ID != want[i].ID || r.Kind != want[i].Kind ||
				r.Import != want[i].Import || r.Existed != want[i].Existed || r.Op != want[i].Op || r.Sum != want[i].Sum || r.Stamp != want[i].Stamp {
				t.Errorf("after %d: record %+v", after, r)
			}
			i++
			return true
		})
		if err != nil || i != len(want) {
			t.Errorf("after %d: log ends at %d, %v, want %d", after, i, err, len(want))
		}
	}
}

func TestViewStaysAsItWas(t *testing.T) {
	everywhere(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "a", "old"), 0) })
		v := s.View(slot)
		defer v.Close()
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(2, 2, "a", "new"), 1)
			b.Append(slot, put(2, 3, "b", "new"), 1)
			b.Trim(slot, 2)
		})
		if got, want := state(t, v, slot), "\"a\"@1001 = \"old\"\n1/1 \"a\"\n"; got != want {
			t.Errorf("view shows %s, want %s", got, want)
		}
		pos, err := v.Position(slot)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(pos), "log 1 to 1/1 terms [{1 1}] stamp 1001 commit 0"; got != want {
			t.Errorf("view's position: %s, want %s", got, want)
		}
		r, found, closer, err := v.Get(slot, []byte("a"), math.MaxInt)
		if err != nil || !found || string(r.Value) != "old" {
			t.Errorf("view's value: %q, %t, %v", r.Value, found, err)
		}
		closer.Close()
		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
		if got := state(t, v, slot); !strings.Contains(got, "old") {
			t.Errorf("view of a dropped copy shows %q", got)
		}
		now := s.View(slot)
		defer now.Close()
		if _, err := now.Position(slot); !errors.Is(err, storage.ErrNoReplica) {
			t.Errorf("position of a dropped copy: %v", err)
		}
	})
}

func TestADroppedCopyIsGone(t *testing.T) {
	everywhere(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "a", "old"), 0) })
		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
		if got := state(t, s, slot); got != "" {
			t.Errorf("left behind: %s", got)
		}
		b := s.NewBatch()
		b.Append(slot, put(1, 2, "a", "late"), 0)
		if err := b.Commit(); !errors.Is(err, storage.ErrNoReplica) {
			t.Errorf("appended to what is gone: %v, want %v", err, storage.ErrNoReplica)
		}
		again := create(t, s, 1, 0)
		if got := describe(position(t, s, 1, again)); again == slot || got != "log 1 to 0/0 terms [] stamp 0 commit 0" {
			t.Errorf("begun anew in slot %d after %d at %s", again, slot, got)
		}
	})
}

// A store leaves nothing running: a bubble ends only when its goroutines have.
func TestCloseEndsEverything(t *testing.T) {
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

func TestMetadata(t *testing.T) {
	fs := vfs.NewMem()
	s := openOnly(t, fs)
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

func TestFreeSpaceAndSizes(t *testing.T) {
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
func TestTheSizeOnDiskHasTheLatestWrites(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 3)
	before, _ := s.Sizes()
	const size = 10_000
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", strings.Repeat("v", size)), 0) })
	if after, _ := s.Sizes(); after < before+size || after > before+2*size {
		t.Errorf("the store had %d bytes, and has %d after a value of %d", before, after, size)
	}
}

// The bytes on disk, as doc.go lays them out. A change here is a change of the
// format version.
func TestLayoutOnDisk(t *testing.T) {
	fs := vfs.NewMem()
	s := openOnly(t, fs)
	if err := s.SetMeta(map[string][]byte{"name": []byte("peer1")}); err != nil {
		t.Fatal(err)
	}
	slot := create(t, s, 8, 0x0102)
	commit(t, s, func(b *storage.Batch) {
		e := put(5, 1, "k", "value")
		e.Stamp, e.Import, e.Existed = 0x1122334455667788, true, true
		e.Op = partition.OpID{Node: 0xa1a2a3a4a5a6a7a8, Incarnation: 0xb1b2, Counter: 0xc1c2c3}
		b.Append(slot, put(5, 1, "gone", "x"), 0)
		e.ID.Seq = 2
		b.Append(slot, e, 1)
		b.Append(slot, remove(6, 3, "t", true), 2)
		b.Append(slot, remove(6, 4, "gone", false), 2)
		b.Trim(slot, 1)
		b.SetMissing(slot, &partition.Missing{Everything: true, After: 9, Keys: [][]byte{[]byte("e1"), []byte("")}})
	})
	closeStore(t, s)

	want := strings.Join([]string{
		// Slot 0: format, next slot, directory, metadata.
		"0000000000000000" + "01 -> 01",
		"0000000000000000" + "02 -> 02",
		"0000000000000000" + "03" + "0000000000000008" + "00000102 -> 01" + "00" + "00",
		"0000000000000000" + "04" + "6e616d65 -> 7065657231",
		// Slot 1. Base: sequence, term, stamp, commit.
		"0000000000000001" + "01 -> 01" + "05" + "ec07" + "02",
		// Missing: flags, after, number of keys, keys.
		"0000000000000001" + "02 -> 01" + "09" + "02" + "026531" + "00",
		// Log: kind, flags, term, node, incarnation, counter, stamp, commit, key.
		"0000000000000001" + "03" + "0000000000000002 -> 01" + "03" + "05" + "a8cf9aadcaf4a8d1a101" + "b2e302" + "c3858706" + "88ef99abc5e88c9111" + "01" + "6b",
		"0000000000000001" + "03" + "0000000000000003 -> 03" + "02" + "06" + "00" + "00" + "00" + "eb07" + "02" + "74",
		"0000000000000001" + "03" + "0000000000000004 -> 02" + "02" + "06" + "00" + "00" + "00" + "ec07" + "02" + "676f6e65",
		// Data: CRC-32C, stamp, flags, value.
		"0000000000000001" + "04" + "6b -> 6c633b5f" + "1122334455667788" + "00" + "76616c7565",
		"0000000000000001" + "04" + "74 -> 710c9f0d" + "00000000000003eb" + "01",
		// Tombstones.
		"0000000000000001" + "05" + "74 -> ",
		"",
	}, "\n")
	if got := dump(t, fs); got != want {
		t.Errorf("database holds\n%s\nwant\n%s", got, want)
	}
}
