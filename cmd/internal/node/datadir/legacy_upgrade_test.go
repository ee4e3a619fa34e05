package datadir

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

// unpackLegacy returns the data directory of a standalone node of release 0.1.0.
func unpackLegacy(t *testing.T) string {
	t.Helper()
	return filepath.Join(harness.Unpack(t, "../../../../tests/testdata/e3f02f1.tar.gz"), "alone")
}

// legacyKeys is how many keys the node of unpackLegacy has; see tests/testdata/store.sh.
const legacyKeys = 53

func convert(t *testing.T, dir string) error { return convertOn(t, vfs.Default, dir) }

func convertOn(t *testing.T, disk vfs.FS, dir string) error {
	t.Helper()
	return UpgradeLegacy(dir, storage.Options{
		FS: disk, Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Errorf("fatal: %v", err) },
	})
}

// fullDisk has little space left.
type fullDisk struct{ vfs.FS }

func (fullDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 100_000, TotalBytes: 1 << 40}, nil
}

// countRecords returns the number of records in the node's current generation.
func countRecords(t *testing.T, dir string) (records int) {
	t.Helper()
	store, err := storage.Open(storage.Options{Dir: StoreDir(dir)})
	harness.Must(t, err)
	s, found, err := ReadState(store)
	if err != nil || !found || s.Name != "alone" || !s.Membership.HasRaft {
		t.Fatalf("the node's state: %+v, found %v, error %v", s, found, err)
	}
	_, err = store.Scan(s.Membership.Generation, storage.Cursor{}, func(storage.Cursor, partition.Origin, partition.Record) bool {
		records++
		return true
	})
	harness.Must(t, errors.Join(err, store.Close()))
	return records
}

// Each step of the conversion ends with a rename. A crash after any of them loses nothing, and a restart resumes.
func TestLegacyUpgradeResumesAfterKillAtAnyStep(t *testing.T) {
	t.Parallel()
	template := unpackLegacy(t)
	harness.Must(t, writeConverted(template, storage.Options{FS: vfs.Default, Logger: slog.New(slog.DiscardHandler), Fatal: func(error) {}}))
	steps := []struct{ from, to string }{
		{"", ""}, // all is written, and nothing moved
		{"store", "first-release/store"},
		{"raft-1", "first-release/raft-1"},
		{"converted", "in-place"},
		{"in-place/store", "store"},
		{"in-place/raft-1", "raft-1"},
	}

	for crash := range steps {
		dir := filepath.Join(harness.Dir(t, "crash"), "alone")
		harness.Must(t, os.CopyFS(dir, os.DirFS(template)))
		for _, s := range steps[1 : crash+1] {
			harness.Must(t, os.MkdirAll(filepath.Join(dir, oldFilesName), 0o700))
			harness.Must(t, os.Rename(filepath.Join(dir, s.from), filepath.Join(dir, s.to)))
		}

		if err := convert(t, dir); err != nil {
			t.Errorf("a start after step %d: %v", crash, err)
			continue
		}

		if got := countRecords(t, dir); got != legacyKeys {
			t.Errorf("after a crash behind step %d: got %d records, want %d", crash, got, legacyKeys)
		}
		if first, err := storage.IsLegacy(vfs.Default, filepath.Join(dir, oldFilesName, storeName)); err != nil || !first {
			t.Errorf("after a crash behind step %d the old store is not in %s: %v", crash, oldFilesName, err)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) != 3 {
			t.Errorf("after a crash behind step %d: got %v, want store, raft-1 and %s only", crash, entries, oldFilesName)
		}
	}
}

func TestLegacyUpgradeFailureChangesNothing(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	harness.Must(t, os.Mkdir(filepath.Join(dir, oldFilesName), 0o700))
	if err := convert(t, dir); !errors.Is(err, errOldFilesExist) {
		t.Errorf("with the files of an earlier conversion: got %v, want %v", err, errOldFilesExist)
	}
	harness.Must(t, os.Remove(filepath.Join(dir, oldFilesName)))
	if err := convertOn(t, fullDisk{vfs.Default}, dir); !errors.Is(err, storage.ErrNoSpace) {
		t.Errorf("on a full disk: got %v, want %v", err, storage.ErrNoSpace)
	}

	raft := filepath.Join(dir, "raft-1", "raft.db")
	whole, err := os.ReadFile(raft)
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(raft, whole[:len(whole)/2], 0o600))
	if err := convert(t, dir); err == nil {
		t.Error("with half of Raft's file: got no error")
	}
	harness.Must(t, os.WriteFile(raft, whole, 0o600))
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("after conversions that failed: got %v, want store and raft-1 only", entries)
	}
	harness.Must(t, convert(t, dir))
	if got := countRecords(t, dir); got != legacyKeys {
		t.Errorf("got %d records, want %d", got, legacyKeys)
	}
}

// A legacy store must not be reported as damaged, or users would delete it. Release 0.2.0 did that. A user who has
// tried that release can still upgrade.
func TestLegacyStoreIsNotReportedAsDamaged(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	witness, err := filepath.Glob(filepath.Join(StoreDir(dir), "marker.witness.*"))
	harness.Must(t, err)
	aside := filepath.Join(filepath.Dir(dir), "witness")
	harness.Must(t, os.Rename(witness[0], aside))
	_, err = storage.Open(storage.Options{Dir: StoreDir(dir), Logger: slog.New(slog.DiscardHandler)})
	if err == nil || strings.Contains(err.Error(), "corrupt") || !strings.Contains(err.Error(), "marker.witness") {
		t.Errorf("without one of its files: got %v, want an error that names the file", err)
	}
	harness.Must(t, os.Rename(aside, witness[0]))
	harness.Must(t, convert(t, dir))
	if got := countRecords(t, dir); got != legacyKeys {
		t.Errorf("got %d records, want %d", got, legacyKeys)
	}
}

func TestLegacyUpgradeAllowsGlobCharactersInPath(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(harness.Dir(t, "odd"), "x[1]*?", "alone")
	harness.Must(t, os.CopyFS(dir, os.DirFS(unpackLegacy(t))))
	harness.Must(t, convert(t, dir))
	if there, err := fsm.Exists(RaftDir(dir, 1)); err != nil || !there {
		t.Errorf("after the conversion %s has no Raft directory: %v", dir, err)
	}
}

// A crash may leave a part of the Raft directory of a cluster that the node has left.
func TestLegacyUpgradeSkipsOldRaftDirs(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	old := RaftDir(dir, 0)
	harness.Must(t, os.CopyFS(old, os.DirFS(RaftDir(dir, 1))))
	snapshot := filepath.Join(old, "snapshots", "2-7-1000")
	harness.Must(t, os.MkdirAll(snapshot, 0o700))
	harness.Must(t, os.WriteFile(filepath.Join(snapshot, "meta.json"), []byte(`{"Version":1,"ID":"2-7-1000","Index":7,"Term":2}`), 0o600))
	harness.Must(t, convert(t, dir))
	if got := countRecords(t, dir); got != legacyKeys {
		t.Errorf("got %d records, want %d", got, legacyKeys)
	}
}

type nopPebbleLogger struct{ *testing.T }

func (nopPebbleLogger) Infof(string, ...any)  {}
func (nopPebbleLogger) Errorf(string, ...any) {}

// makeTable compacts a legacy store into sstables, and returns the path and content of the largest.
func makeTable(t *testing.T, dir string) (path string, largest []byte) {
	t.Helper()
	db, err := pebble.Open(StoreDir(dir), &pebble.Options{Logger: nopPebbleLogger{t}})
	harness.Must(t, err)
	harness.Must(t, errors.Join(db.Compact(t.Context(), []byte{0}, []byte{0xff}, false), db.Close()))
	tables, err := filepath.Glob(filepath.Join(StoreDir(dir), "*.sst"))
	harness.Must(t, err)
	for _, name := range tables {
		table, err := os.ReadFile(name)
		harness.Must(t, err)
		if len(table) > len(largest) {
			path, largest = name, table
		}
	}
	return path, largest
}

// damageTable flips a bit in the store's largest sstable.
func damageTable(t *testing.T, dir string) vfs.FS {
	t.Helper()
	path, table := makeTable(t, dir)
	table[len(table)*3/10] ^= 1
	harness.Must(t, os.WriteFile(path, table, 0o600))
	return vfs.Default
}

// withBadSector returns a disk that cannot read one byte of the store's largest sstable.
func withBadSector(t *testing.T, dir string) vfs.FS {
	t.Helper()
	path, table := makeTable(t, dir)
	bad := int64(len(table) * 3 / 10)
	return errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && op.Path == path && op.Offset <= bad && bad < op.Offset+4096 {
			return syscall.EIO
		}
		return nil
	}))
}

func TestLegacyUpgradeMarksDamagedReplicaIncomplete(t *testing.T) {
	t.Parallel()
	for what, damage := range map[string]func(*testing.T, string) vfs.FS{"a flipped bit": damageTable, "a bad sector": withBadSector} {
		t.Run(what, func(t *testing.T) { convertDamaged(t, damage) })
	}
}

func convertDamaged(t *testing.T, damage func(*testing.T, string) vfs.FS) {
	t.Helper()
	dir := filepath.Join(filepath.Dir(unpackLegacy(t)), "peer2")
	harness.Must(t, convertOn(t, damage(t, dir), dir))
	store, err := storage.Open(storage.Options{Dir: StoreDir(dir)})
	harness.Must(t, err)
	s, _, err := ReadState(store)
	harness.Must(t, err)
	replicas, err := store.Replicas(s.Membership.Generation)
	harness.Must(t, errors.Join(err, store.Close()))
	damaged := 0
	for _, c := range replicas {
		if c.Position.Missing != nil && c.Position.Missing.Everything {
			damaged++
		} else if c.Position.Last.Seq == 0 {
			t.Errorf("the replica of partition %d is empty", c.Partition)
		}
	}
	if damaged == 0 || damaged > 4 || len(replicas) != 8 {
		t.Errorf("%d of %d replicas are incomplete, want 1 to 4 of 8", damaged, len(replicas))
	}
}

func TestLegacyUpgradeFailsIfSoleReplicaIsCorrupt(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	damageTable(t, dir)
	var log strings.Builder
	o := storage.Options{Logger: slog.New(slog.NewTextHandler(&log, nil)), Fatal: func(err error) { t.Errorf("fatal: %v", err) }}
	if err := UpgradeLegacy(dir, o); !errors.Is(err, errOnlyReplica) || strings.Contains(log.String(), "store failed") {
		t.Errorf("got %v, want %v, and no failure of the store in the log:\n%s", err, errOnlyReplica, &log)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 2 {
		t.Errorf("after the conversion has failed: got %v, want store and raft-1 only", entries)
	}
}

// Pebble mistakes corruption in its newest WAL for a torn write, and drops all later writes.
func TestLegacyUpgradeDetectsDamagedWAL(t *testing.T) {
	t.Parallel()
	flip := func(at int) func([]byte) []byte {
		return func(file []byte) []byte { file[at] ^= 1; return file }
	}

	for what, c := range map[string]struct {
		file   string
		damage func([]byte) []byte // nil: the file is gone
	}{
		"a flipped bit in the log":      {"000006.log", flip(160_437)},
		"a log cut short":               {"000006.log", func(file []byte) []byte { return file[:300_000] }},
		"no log":                        {"000006.log", nil},
		"a flipped bit in the manifest": {"MANIFEST-000001", flip(90)},
	} {
		dir := unpackLegacy(t)
		path := filepath.Join(StoreDir(dir), c.file)
		file, err := os.ReadFile(path)
		harness.Must(t, errors.Join(err, os.Remove(path)))
		if c.damage != nil {
			harness.Must(t, os.WriteFile(path, c.damage(file), 0o600))
		}

		const marker, none = "marker.witness.000005.6-320866-1-103", "marker.witness.000005.0-0-0-0"
		err = convert(t, dir)
		if !errors.Is(err, storage.ErrCorrupt) || !strings.Contains(err.Error(), "rename "+marker+" to "+none) {
			t.Errorf("%s: got %v, want %v, and how to go on", what, err, storage.ErrCorrupt)
			continue
		}

		// Do what the error says.
		harness.Must(t, os.Rename(filepath.Join(StoreDir(dir), marker), filepath.Join(StoreDir(dir), none)))
		harness.Must(t, convert(t, dir))
		if got := countRecords(t, dir); got == 0 {
			t.Errorf("%s: no records are left", what)
		}
	}
}

// readOnlyDisk cannot create a lock file.
type readOnlyDisk struct{ vfs.FS }

func (readOnlyDisk) Lock(name string) (io.Closer, error) {
	return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EROFS}
}

func TestLegacyUpgradeReportsLockedDir(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	lock, err := vfs.Default.Lock(filepath.Join(StoreDir(dir), "LOCK")) // as the old program does
	harness.Must(t, err)
	if err := convert(t, dir); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("while the old program runs: got %v, want %v", err, storage.ErrLocked)
	}
	harness.Must(t, lock.Close())
	if err := convertOn(t, readOnlyDisk{vfs.Default}, dir); !errors.Is(err, syscall.EROFS) || errors.Is(err, storage.ErrLocked) {
		t.Errorf("on a read-only disk: got %v, want %v only", err, syscall.EROFS)
	}
	harness.Must(t, convert(t, dir))
}

// The store may be a mount point, which cannot be moved. Then the old program must still find all of its
// files.
func TestLegacyUpgradeKeepsRaftDirIfStoreCannotMove(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	harness.Must(t, writeConverted(dir, storage.Options{FS: vfs.Default, Logger: slog.New(slog.DiscardHandler), Fatal: func(error) {}}))
	harness.Must(t, os.MkdirAll(filepath.Join(dir, oldFilesName, storeName, "in the way"), 0o700))
	if err := convert(t, dir); err == nil {
		t.Error("got no error")
	}
	if there, err := fsm.Exists(RaftDir(dir, 1)); err != nil || !there {
		t.Errorf("the Raft directory was moved away: %v", err)
	}
}

// After a crash before the first move, the old release may run again, and make the converted files stale.
func TestLegacyUpgradeStartsOverAfterCrashBeforeFirstFileMove(t *testing.T) {
	t.Parallel()
	dir := unpackLegacy(t)
	harness.Must(t, writeConverted(dir, storage.Options{FS: vfs.Default, Logger: slog.New(slog.DiscardHandler), Fatal: func(error) {}}))
	outdated := StoreDir(filepath.Join(dir, convertedName))
	harness.Must(t, errors.Join(os.RemoveAll(outdated), os.Mkdir(outdated, 0o700)))
	harness.Must(t, convert(t, dir))
	if got := countRecords(t, dir); got != legacyKeys {
		t.Errorf("got %d records, want %d", got, legacyKeys)
	}
}
