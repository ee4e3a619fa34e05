package storage_test

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const dir = "data"

// open opens a store on fs and closes it at the end of the test.
func open(t testing.TB, fs vfs.FS) *storage.Store {
	t.Helper()
	s := openNoCleanup(t, fs)
	t.Cleanup(func() { closeStore(t, s) })
	return s
}

// openNoCleanup opens a store that the test must close.
func openNoCleanup(t testing.TB, fs vfs.FS) *storage.Store {
	t.Helper()
	s, err := storage.Open(options(fs))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// crashableFS returns an in-memory file system that can lose unsynced data. It already has the store's directory.
func crashableFS(t testing.TB) *vfs.MemFS {
	t.Helper()
	fs := vfs.NewCrashableMem()
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return fs
}

func options(fs vfs.FS) storage.Options {
	return storage.Options{Dir: dir, FS: fs, Logger: slog.New(slog.DiscardHandler)}
}

// inMemory returns the options of a store without a directory.
func inMemory() storage.Options {
	return storage.Options{Logger: slog.New(slog.DiscardHandler)}
}

// forEachEngine runs a test with a store on disk and with one in memory.
func forEachEngine(t *testing.T, f func(t *testing.T, s *storage.Store)) {
	for name, o := range map[string]storage.Options{"on disk": options(vfs.NewMem()), "in memory": inMemory()} {
		t.Run(name, func(t *testing.T) {
			s, err := storage.Open(o)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { closeStore(t, s) })
			f(t, s)
		})
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func closeStore(t testing.TB, s *storage.Store) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func create(t testing.TB, s *storage.Store, g storage.Generation, p partition.ID) storage.Slot {
	t.Helper()
	slot, err := s.Create(g, p)
	if err != nil {
		t.Fatal(err)
	}
	return slot
}

// commit fills a batch and commits it.
func commit(t testing.TB, s *storage.Store, fill func(b *storage.Batch)) {
	t.Helper()
	b := s.NewBatch()
	fill(b)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
}

// put returns an entry that sets key to value.
func put(term partition.Term, seq partition.Seq, key, value string) *partition.Entry {
	return &partition.Entry{
		LogRecord: partition.LogRecord{
			ID:        partition.EntryID{Term: term, Seq: seq},
			Kind:      partition.EntryPut,
			Timestamp: partition.Timestamp(1000 + seq),
			Key:       []byte(key),
		},
		Value: []byte(value),
	}
}

// remove returns an entry that deletes key, leaving a tombstone or nothing.
func remove(term partition.Term, seq partition.Seq, key string, tombstone bool) *partition.Entry {
	e := put(term, seq, key, "")
	e.Kind, e.Value, e.Existed = partition.EntryDelete, nil, true
	if tombstone {
		e.Kind = partition.EntryTombstone
	}
	return e
}

// replicaReader is what a Store and a View have in common.
type replicaReader interface {
	Get(storage.Slot, []byte, int) (partition.Record, bool, io.Closer, error)
	Keys(storage.Slot, []byte, func([]byte, partition.Record) bool) error
	Log(storage.Slot, partition.Seq, func(partition.LogRecord) bool) error
	Tombstones(storage.Slot, []byte, func([]byte) bool) error
}

// fullValue returns the value of a record from Keys. If Keys left the value out, fullValue reads it with Get, and also
// checks a Get whose limit is one byte too low.
func fullValue(t rapid.TB, s replicaReader, slot storage.Slot, key []byte, r partition.Record) []byte {
	t.Helper()
	if r.LeftOut == 0 {
		return r.Value
	}
	rec, found, closer, err := s.Get(slot, key, r.LeftOut-1)
	closer.Close()
	if err != nil || !found || rec.LeftOut != r.LeftOut && len(rec.Value) != r.LeftOut { // Get may ignore the limit
		t.Fatalf("a value of %d bytes, one too many: got %+v, %t, %v", r.LeftOut, rec, found, err)
	}
	rec, found, closer, err = s.Get(slot, key, r.LeftOut)
	defer closer.Close()
	if err != nil || !found || len(rec.Value) != r.LeftOut || rec.Timestamp != r.Timestamp {
		t.Fatalf("a value of %d bytes, which was left out: got %+v, %t, %v", r.LeftOut, rec, found, err)
	}
	return bytes.Clone(rec.Value)
}

// dumpReplica prints a replica's records and log entries, one line each.
func dumpReplica(t testing.TB, s replicaReader, slot storage.Slot) string {
	t.Helper()
	var out strings.Builder
	err := s.Keys(slot, nil, func(key []byte, r partition.Record) bool {
		fmt.Fprintf(&out, "%q@%d", key, r.Timestamp)
		if r.Tombstone {
			fmt.Fprintln(&out, " deleted")
		} else {
			fmt.Fprintf(&out, " = %q\n", fullValue(t, s, slot, key, r))
		}
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	err = s.Log(slot, 0, func(r partition.LogRecord) bool {
		fmt.Fprintf(&out, "%s %q\n", r.ID, r.Key)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// position returns a replica's position, after checking that the cached one equals the stored one.
func position(t testing.TB, s *storage.Store, g storage.Generation, slot storage.Slot) partition.Position {
	t.Helper()
	v := s.View(slot)
	defer v.Close()
	read, err := v.Position(slot)
	if err != nil {
		t.Fatal(err)
	}
	replicas, err := s.Replicas(g)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range replicas {
		if c.Slot == slot {
			if got, want := describe(c.Position), describe(read); got != want {
				t.Fatalf("cached position: %s\nstored position: %s", got, want)
			}
			return read
		}
	}
	t.Fatalf("slot %d is not in generation %d", slot, g)
	return read
}

// describe prints a position. The first term is cut off at the log's base, because its real start is not stored.
func describe(p partition.Position) string {
	terms := slices.Clone(p.Terms)
	if len(terms) > 0 {
		terms[0].First = max(terms[0].First, p.LogStart-1)
	}
	s := fmt.Sprintf("log %d to %s terms %v stamp %d commit %d", p.LogStart, p.Last, terms, p.Timestamp, p.Commit)
	if m := p.Missing; m != nil {
		s += fmt.Sprintf(" missing everything=%t after=%d keys=%q", m.Everything, m.After, m.Keys)
	}
	return s
}

// dumpDB prints all keys and values of a closed store, in hex.
func dumpDB(t testing.TB, fs vfs.FS) string {
	t.Helper()
	var out strings.Builder
	withPebble(t, fs, func(db *pebble.DB) {
		it, err := db.NewIter(nil)
		if err != nil {
			t.Fatal(err)
		}
		for ok := it.First(); ok; ok = it.Next() {
			fmt.Fprintf(&out, "%s -> %s\n", hex.EncodeToString(it.Key()), hex.EncodeToString(it.Value()))
		}
		if err := it.Close(); err != nil {
			t.Fatal(err)
		}
	})
	return out.String()
}

// withPebble opens a closed store's database as plain Pebble.
func withPebble(t testing.TB, fs vfs.FS, f func(db *pebble.DB)) {
	t.Helper()
	db, err := pebble.Open(dir, &pebble.Options{FS: fs, Logger: discardLogger{}, FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		t.Fatal(err)
	}
	f(db)
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

// overwrite changes the value of the last key that ends in suffix, in a closed store.
func overwrite(t testing.TB, fs vfs.FS, suffix []byte, change func(v []byte) []byte) {
	t.Helper()
	withPebble(t, fs, func(db *pebble.DB) {
		it, err := db.NewIter(nil)
		if err != nil {
			t.Fatal(err)
		}
		var key, value []byte
		for ok := it.First(); ok; ok = it.Next() {
			if bytes.HasSuffix(it.Key(), suffix) {
				key, value = bytes.Clone(it.Key()), bytes.Clone(it.Value())
			}
		}
		if err := it.Close(); err != nil || key == nil {
			t.Fatalf("key ending in %q: found %x, %v", suffix, key, err)
		}
		if err := db.Set(key, change(value), pebble.Sync); err != nil {
			t.Fatal(err)
		}
	})
}

type discardLogger struct{}

func (discardLogger) Infof(string, ...any)  {}
func (discardLogger) Errorf(string, ...any) {}
func (discardLogger) Fatalf(format string, args ...any) {
	panic(fmt.Sprintf(format, args...))
}

// positionAt returns the target position for the head of a transfer.
func positionAt(term partition.Term, seq partition.Seq) partition.Position {
	return partition.Position{Last: entryID(term, seq), Terms: []partition.TermStart{{Term: 1, First: 1}}}
}

func entryID(term partition.Term, seq partition.Seq) partition.EntryID {
	return partition.EntryID{Term: term, Seq: seq}
}

func logRecord(term partition.Term, seq partition.Seq, key string) partition.LogRecord {
	return put(term, seq, key, "").LogRecord
}
