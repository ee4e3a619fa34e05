package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

func TestChecksumDetectsEveryBitFlipInDataRecord(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		b.Append(slot, put(1, 1, "before", "value"), 0)
		b.Append(slot, put(1, 2, "broken", "value"), 0)
	})
	closeStore(t, s)

	const record = 13 + len("value")
	for bit := range record * 8 {
		flip := func(v []byte) []byte {
			v[bit/8] ^= 1 << (bit % 8)
			return v
		}
		overwrite(t, fs, []byte("\x04broken"), flip)
		s := openNoCleanup(t, fs)

		r, found, closer, err := s.Get(slot, []byte("broken"), math.MaxInt)
		if !errors.Is(err, storage.ErrCorrupt) || found || r.Value != nil {
			t.Errorf("bit %d: got %+v, %t, %v, want %v", bit, r, found, err, storage.ErrCorrupt)
		} else if !strings.Contains(err.Error(), fmt.Sprintf(`slot %d, key "broken"`, slot)) {
			t.Errorf("bit %d: error does not say where: %v", bit, err)
		}
		closer.Close()

		seen := 0
		err = s.Keys(slot, nil, func([]byte, partition.Record) bool { seen++; return true })
		if !errors.Is(err, storage.ErrCorrupt) || seen != 1 {
			t.Errorf("bit %d: listing saw %d keys, %v", bit, seen, err)
		}

		closeStore(t, s)
		overwrite(t, fs, []byte("\x04broken"), flip)
	}

	overwrite(t, fs, []byte("\x04broken"), func(v []byte) []byte { return v[:12] })
	s = open(t, fs)
	if _, _, _, err := s.Get(slot, []byte("broken"), math.MaxInt); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("a record cut short: %v", err)
	}
}

// A reader that leaves the value out is not affected by corruption in it.
func TestCorruptLargeValueFailsOnlyReadsOfTheValue(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	value := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(value)
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", string(value)), 0) })
	closeStore(t, s)
	closeStore(t, openNoCleanup(t, fs)) // replays the WAL into a table
	corruptTable(t, fs)
	s = open(t, fs)
	rec, found, closer, err := s.Get(slot, []byte("k"), len(value)-1)
	if !found || err != nil || rec.LeftOut != len(value) || rec.Value != nil {
		t.Errorf("without the value: got %+v, %t, %v", rec, found, err)
	}
	closer.Close()
	_, _, closer, err = s.Get(slot, []byte("k"), len(value))
	closer.Close()
	if !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("with the value: got %v, want %v", err, storage.ErrCorrupt)
	}
}

// In memory a large value is not segmented, but corruption has the same effect.
func TestCorruptLargeValueInMemoryFailsOnlyReadsOfTheValue(t *testing.T) {
	s, err := storage.Open(inMemory())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	slot := create(t, s, 1, 0)
	entry := put(1, 1, "k", strings.Repeat("v", 1<<20))
	entry.Expires = 7
	commit(t, s, func(b *storage.Batch) { b.Append(slot, entry, 0) })
	read := func(maxValueLen int) (partition.Record, io.Closer, error) {
		rec, _, closer, err := s.Get(slot, []byte("k"), maxValueLen)
		return rec, closer, err
	}

	rec, closer, err := read(1 << 20)
	if err != nil || string(rec.Value) != string(entry.Value) || rec.Timestamp != entry.Timestamp || rec.Expires != 7 {
		t.Fatalf("got %d bytes of version %d that expire at %d, %v", len(rec.Value), rec.Timestamp, rec.Expires, err)
	}

	rec.Value[1<<19] ^= 1 // the value aliases the store's memory
	closer.Close()

	if rec, closer, err := read(1<<20 - 1); err != nil || rec.LeftOut != 1<<20 || rec.Value != nil || rec.Timestamp != entry.Timestamp {
		t.Errorf("without the value: got %+v, %v", rec, err)
	} else {
		closer.Close()
	}
	if _, _, err := read(1 << 20); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("with the value: got %v, want %v", err, storage.ErrCorrupt)
	}
}

// A replica with a corrupt base, missing or log record is listed as missing everything, so that the node starts and
// fetches it again. Other replicas are not affected.
func TestCorruptReplicaCanBeReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		suffix string
		change func(v []byte) []byte
	}{
		"base cut short":             {"\x00\x01\x01", func(v []byte) []byte { return v[:len(v)-1] }},
		"base of no entry":           {"\x00\x01\x01", func(v []byte) []byte { v[0] = 0; return v }},
		"missing of unknown flags":   {"\x00\x01\x02", func(v []byte) []byte { v[0] = 4; return v }},
		"missing cut in a key":       {"\x00\x01\x02", func(v []byte) []byte { return v[:len(v)-1] }},
		"log record cut short":       {"\x03\x00\x00\x00\x00\x00\x00\x00\x04", func(v []byte) []byte { return v[:5] }},
		"log record of no kind":      {"\x03\x00\x00\x00\x00\x00\x00\x00\x04", func(v []byte) []byte { v[0] = 0; return v }},
		"log with a decreasing term": {"\x03\x00\x00\x00\x00\x00\x00\x00\x04", func(v []byte) []byte { v[2] = 1; return v }},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := openNoCleanup(t, fs)
			slots := fillGeneration(t, s)
			commit(t, s, func(b *storage.Batch) { b.SetMissing(slots[0], &partition.Missing{Keys: [][]byte{[]byte("key")}}) })
			// Trim the other logs, so that only slot 1 has a key with the suffix.
			commit(t, s, func(b *storage.Batch) {
				for _, slot := range slots[1:3] {
					b.Trim(slot, 5)
				}
			})
			healthy := describe(position(t, s, 1, slots[1]))
			closeStore(t, s)
			overwrite(t, fs, []byte(c.suffix), c.change)

			s = open(t, fs)
			replicas, err := s.Replicas(1)
			if err != nil {
				t.Fatal(err)
			}
			if m := replicas[0].Position.Missing; m == nil || !m.Everything {
				t.Errorf("corrupt replica: %s, want everything missing", describe(replicas[0].Position))
			}
			if got := describe(replicas[1].Position); got != healthy {
				t.Errorf("another replica: %s, want %s", got, healthy)
			}
			checkReplaceable(t, s, slots[0])
		})
	}
}

// checkReplaceable replaces the corrupt replica in slot, which is partition 0 of generation 1.
func checkReplaceable(t *testing.T, s *storage.Store, slot storage.Slot) {
	t.Helper()
	b := s.NewBatch()
	b.Append(slot, put(12, 6, "k", "v"), 0)
	if err := b.Commit(); !errors.Is(err, storage.ErrLogMismatch) {
		t.Errorf("appended to a corrupt replica: %v", err)
	}
	commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
	slot = create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		b.BeginTransfer(slot, &partition.TransferHead{
			Reset: true, After: partition.EntryID{Term: 3, Seq: 3},
			Position: partition.Position{Last: partition.EntryID{Term: 3, Seq: 3}, Terms: []partition.TermStart{{Term: 3, First: 2}}},
		})
		b.Put(slot, partition.KeyState{Key: []byte("k"), Found: true})
	})
	if got, want := describe(position(t, s, 1, slot)), "log 4 to 3/3 terms [{3 3}] stamp 0 commit 0"; got != want {
		t.Errorf("after the replacement: %s, want %s", got, want)
	}
	if got, want := dumpReplica(t, s, slot), "\"k\"@0 = \"\"\n"; got != want {
		t.Errorf("after the replacement: holds %s, want %s", got, want)
	}
	if err := s.DropGeneration(1, nil); err != nil {
		t.Error(err)
	}
}

// A mismatch of Pebble's block checksums is reported as ErrCorrupt too, and so is an unreadable sector.
func TestCorruptTableIsDetected(t *testing.T) {
	for name, corrupt := range map[string]func(*testing.T, *vfs.MemFS) vfs.FS{
		"a flipped bit": func(t *testing.T, fs *vfs.MemFS) vfs.FS { corruptTable(t, fs); return fs },
		"a bad sector":  withBadSector,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkCorruptionDetected(t, corrupt) })
		})
	}
}

// withBadSector wraps fs so that a byte in the middle of the largest table cannot be read.
func withBadSector(t *testing.T, fs *vfs.MemFS) vfs.FS {
	t.Helper()
	path, bad := "", int64(0)
	for _, name := range listFiles(t, fs) {
		if size := int64(len(fileBuffer(t, fs, name))); strings.HasSuffix(name, ".sst") && size/2 > bad {
			path, bad = fs.PathJoin(dir, name), size/2
		}
	}
	return badSectorFS{fs, path, bad}
}

type badSectorFS struct {
	vfs.FS
	path string
	at   int64
}

func (fs badSectorFS) Open(path string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(path, o...)
	if err == nil && path == fs.path {
		file = badSectorFile{file, fs.at}
	}
	return file, err
}

type badSectorFile struct {
	vfs.File
	at int64
}

func (f badSectorFile) ReadAt(p []byte, off int64) (int, error) {
	if off <= f.at && f.at < off+int64(len(p)) {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, off)
}

func checkCorruptionDetected(t *testing.T, corrupt func(*testing.T, *vfs.MemFS) vfs.FS) {
	t.Helper()
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		noise := rand.NewChaCha8([32]byte{})
		value := make([]byte, 4000) // inline, one block each, incompressible
		for seq := range partition.Seq(8) {
			noise.Read(value)
			b.Append(slot, put(1, seq+1, fmt.Sprint(seq), string(value)), 0)
		}
	})
	closeStore(t, s)
	closeStore(t, openNoCleanup(t, fs)) // replays the WAL into a table

	o := options(corrupt(t, fs))
	var log harness.Buffer
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s, err := storage.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	defer closeStore(t, s)

	corruptKeys := 0
	for seq := range 8 {
		_, found, closer, err := s.Get(slot, []byte(fmt.Sprint(seq)), math.MaxInt)
		if errors.Is(err, storage.ErrCorrupt) {
			corruptKeys++
			if !strings.Contains(err.Error(), ".sst") || strings.Contains(err.Error(), "\n") {
				t.Errorf("error does not name the file, or is several lines: %v", err)
			}
		} else if !found || err != nil {
			t.Errorf("key %d: %t, %v", seq, found, err)
		}
		closer.Close()
	}
	if corruptKeys != 1 {
		t.Errorf("%d keys are corrupt, want 1", corruptKeys)
	}

	if err := s.Keys(slot, nil, func([]byte, partition.Record) bool { return true }); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("listing: %v, want %v", err, storage.ErrCorrupt)
	}
	if r := repair(t, s); len(r) != 1 || !r[0].Contains(slot) {
		t.Errorf("damaged slots: %v, want slot %d among them", r, slot)
	}

	// These writes cause compactions, which run into the corruption too. Writes must still succeed.
	for seq := range partition.Seq(320) {
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, 9+seq, fmt.Sprint(8+seq), strings.Repeat("new", 100<<10)), 0)
		})
	}
	if _, found, closer, err := s.Get(slot, []byte("40"), math.MaxInt); err != nil || !found {
		t.Errorf("a new key: %t, %v", found, err)
	} else {
		closer.Close()
	}

	for line := range strings.Lines(log.String()) {
		if len(line) > 1000 {
			t.Errorf("a line of the log has %d bytes: %.2000s", len(line), line)
		}
	}
}

// corruptTable flips a bit in the middle of the largest table.
func corruptTable(t *testing.T, fs *vfs.MemFS) {
	t.Helper()
	var largest []byte
	for _, name := range listFiles(t, fs) {
		if c := fileBuffer(t, fs, name); strings.HasSuffix(name, ".sst") && len(c) > len(largest) {
			largest = c
		}
	}
	largest[len(largest)/2] ^= 1
}

func TestCorruptFormatVersionFailsOpen(t *testing.T) {
	fs := vfs.NewMem()
	closeStore(t, openNoCleanup(t, fs))
	overwrite(t, fs, []byte("\x00\x01"), func(v []byte) []byte { return v[:7] })
	if s, err := storage.Open(options(fs)); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("opened: %v, %v, want %v", s, err, storage.ErrCorrupt)
	}
}

const fixtureKeys = 120

func fixtureValue(i int) string { return strings.Repeat(fmt.Sprint("value", i, " "), 1+i%40) }

// killedStore returns the files of a store whose process was killed. It has one replica with the keys "0" to
// fixtureKeys-1. The first half is in a table, the rest in the WAL.
func killedStore(t *testing.T) (fs *vfs.MemFS, slot storage.Slot) {
	t.Helper()
	fs = crashableFS(t)
	s := openNoCleanup(t, fs)
	slot = create(t, s, 1, 0)
	for i := range fixtureKeys {
		if i == fixtureKeys/2 {
			closeStore(t, s)
			s = openNoCleanup(t, fs) // replays the WAL into a table
		}
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, partition.Seq(i+1), fmt.Sprint(i), fixtureValue(i)), 0)
		})
	}
	left := fs.CrashClone(vfs.CrashCloneCfg{})
	closeStore(t, s)
	return left, slot
}

// checkReads opens a store that may be corrupt. Open must fail, or each key must yield its value or an error. It
// reports whether corruption was detected, and how many entries the replica has.
func checkReads(t *testing.T, what string, fs vfs.FS, slot storage.Slot) (detected bool, entries int) {
	t.Helper()
	s, err := storage.Open(options(fs))
	if err != nil {
		if errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, storage.ErrStoreCorrupt) {
			t.Errorf("%s: the error does not say that the whole store is unusable: %v", what, err)
		}
		return true, 0
	}
	defer s.Close()

	replicas, err := s.Replicas(1)
	if err != nil || len(replicas) == 1 && replicas[0].Position.Missing != nil {
		return true, 0
	}
	if len(replicas) != 1 {
		t.Errorf("%s: %d replicas, want 1", what, len(replicas))
		return false, 0
	}

	entries = int(replicas[0].Position.Last.Seq)
	for i := range entries {
		rec, found, closer, err := s.Get(slot, []byte(fmt.Sprint(i)), math.MaxInt)
		if err != nil {
			detected = true
		} else if !found || string(rec.Value) != fixtureValue(i) {
			t.Errorf("%s: key %d: found %t, %q", what, i, found, rec.Value)
		}
		closer.Close()
	}
	return detected, entries
}

// Whichever bit of a table or WAL is flipped, no read returns a wrong value, and nothing in a table is lost without an
// error. The tail of the WAL may be lost (see doc.go).
func TestBitFlipNeverYieldsWrongValue(t *testing.T) {
	pristine, slot := killedStore(t)
	if detected, entries := checkReads(t, "intact", cloneDir(t, pristine), slot); detected || entries != fixtureKeys {
		t.Fatalf("intact: detected %t, %d entries", detected, entries)
	}
	forEachSeed(t, func(t *testing.T, rng *rand.Rand) {
		for _, name := range listFiles(t, pristine) {
			minEntries := fixtureKeys
			if strings.HasSuffix(name, ".log") {
				minEntries = fixtureKeys / 2
			} else if !strings.HasSuffix(name, ".sst") {
				continue
			}
			size := len(bytes.TrimRight(fileBuffer(t, pristine, name), "\x00"))
			for range soak.Size(1, 3) {
				fs := cloneDir(t, pristine)
				bit := rng.IntN(size * 8)
				fileBuffer(t, fs, name)[bit/8] ^= 1 << (bit % 8)
				what := fmt.Sprintf("%s with bit %d of %d flipped", name, bit, 8*size)
				if detected, entries := checkReads(t, what, fs, slot); !detected && entries < minEntries {
					t.Errorf("%s: %d entries, want %d", what, entries, minEntries)
				}
			}
		}
	})
}

func TestMissingFileIsDetected(t *testing.T) {
	pristine, slot := killedStore(t)
	for _, name := range listFiles(t, pristine) {
		if strings.HasSuffix(name, ".log") {
			continue // the newest is needed, but nothing records which one that is
		}
		fs := cloneDir(t, pristine)
		if err := fs.Remove(fs.PathJoin(dir, name)); err != nil {
			t.Fatal(err)
		}
		if detected, entries := checkReads(t, name+" gone", fs, slot); !detected && entries != fixtureKeys {
			t.Errorf("%s is gone, and so are entries: %d are left of %d", name, entries, fixtureKeys)
		}
	}
}

// cloneDir copies the store's directory.
func cloneDir(t *testing.T, fs *vfs.MemFS) *vfs.MemFS {
	t.Helper()
	to := vfs.NewMem()
	if _, err := vfs.Clone(fs, to, dir, dir); err != nil {
		t.Fatal(err)
	}
	return to
}

func listFiles(t *testing.T, fs vfs.FS) []string {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// fileBuffer returns a file's bytes, to be modified in place.
func fileBuffer(t *testing.T, fs *vfs.MemFS, name string) []byte {
	t.Helper()
	buf, err := fs.UnsafeGetFileDataBuffer(fs.PathJoin(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return buf
}
