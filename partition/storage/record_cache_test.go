package storage_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestReadsSeeEveryFinishedCommit(t *testing.T) {
	const keys, writes, readers = 3, 2000, 4
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		var last [keys]atomic.Int64 // committed
		seq := partition.Seq(0)
		write := func(k int, value int64) {
			seq++
			commit(t, s, func(b *storage.Batch) {
				b.Append(slot, put(1, seq, fmt.Sprint(k), strconv.FormatInt(value, 10)), seq-1)
			})
			last[k].Store(value)
		}
		for k := range keys {
			write(k, 1)
		}

		var reading sync.WaitGroup
		done := make(chan struct{})
		for r := range readers {
			reading.Go(func() {
				for i := r; ; i++ {
					select {
					case <-done:
						return
					default:
					}

					k := i % keys
					committed := last[k].Load()
					got, err := strconv.ParseInt(valueOf(t, s, slot, fmt.Sprint(k)), 10, 64)
					if err != nil || got < committed {
						t.Errorf("key %d: got %d (%v), after %d was committed", k, got, err, committed)
						return
					}
				}
			})
		}

		for i := range int64(writes) {
			write(int(i)%keys, i+2)
		}
		close(done)
		reading.Wait()
	})
}

func TestReadsSeeTransferredData(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot, other := create(t, s, 1, 0), create(t, s, 1, 1)
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, 1, "kept", "old"), 0)
			b.Append(slot, put(1, 2, "gone", "old"), 0)
			b.Append(other, put(1, 1, "kept", "of another replica"), 0)
		})

		expect := func(when, key, want string) {
			t.Helper()
			for range 2 { // the second read hits the cache
				if got := valueOf(t, s, slot, key); got != want {
					t.Errorf("%s: %s: got %q, want %q", when, key, got, want)
				}
			}
			if got := valueOf(t, s, other, "kept"); got != "of another replica" {
				t.Errorf("%s: the other replica: got %q", when, got)
			}
		}
		expect("before", "kept", "old")
		expect("before", "gone", "old")

		at := partition.Position{Last: partition.EntryID{Term: 2, Seq: 9}, Terms: []partition.TermStart{{Term: 2, First: 9}}}
		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
		slot = create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) {
			b.BeginTransfer(slot, &partition.TransferHead{Reset: true, After: partition.EntryID{Term: 2, Seq: 9}, Position: at})
			b.Put(slot, partition.KeyState{Key: []byte("kept"), Found: true, Timestamp: 5000, Value: []byte("new")})
		})
		expect("after the snapshot", "kept", "new")
		expect("after the snapshot", "gone", "-")

		commit(t, s, func(b *storage.Batch) { b.Put(slot, partition.KeyState{Key: []byte("kept")}) })
		expect("after the delete", "kept", "-")
	})
}

// A repair removes keys without a commit that names them, so they stay in the cache.
func TestReadsSeeRepairedReplica(t *testing.T) {
	const damaged = 3
	fs := sixReplicas(t, 1)
	flipBitIn(t, fs, valueIn(damaged, 6))
	s := open(t, fs)

	rewritten, gone := keyIn(damaged, 1), keyIn(damaged, keysPerReplica)
	for _, key := range []string{rewritten, gone} {
		valueOf(t, s, damaged, key)
		if !s.IsCached(damaged, key) {
			t.Fatal("a value that was read is not cached")
		}
	}

	must(t, s.Scrub(unpaced))
	dropSlot(t, s, damaged)
	if left := repair(t, s); len(left) > 0 {
		t.Fatalf("the slots %v are still damaged", left)
	}
	slot := create(t, s, 1, damaged-1)
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(2, 1, rewritten, "new"), 0) })

	for key, want := range map[string]string{rewritten: "new", gone: "-"} {
		if got := valueOf(t, s, slot, key); got != want {
			t.Errorf("got %.20q, want %q", got, want)
		}
	}
}

// Pebble takes over the buffer of a large batch, so the changed keys must be taken from it before the commit.
func TestReadsSeeLargeCommit(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, 1, "small", "old"), 0)
			b.Append(slot, put(1, 2, "grows", "old"), 0)
		})
		for _, key := range []string{"small", "grows", "small", "grows"} {
			if got := valueOf(t, s, slot, key); got != "old" {
				t.Fatalf("%s: got %q", key, got)
			}
		}
		large := strings.Repeat("x", 16<<20)
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(1, 3, "small", "new"), 2)
			b.Append(slot, put(1, 4, "grows", large), 2)
		})
		if got := valueOf(t, s, slot, "small"); got != "new" {
			t.Errorf("small: got %q", got)
		}
		if got := valueOf(t, s, slot, "grows"); got != large {
			t.Errorf("grows: got %d bytes, want %d", len(got), len(large))
		}
	})
}

func TestRecordThatIsReadAndWrittenStaysCached(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot, seq := create(t, s, 1, 0), partition.Seq(0)
	write := func(values ...string) {
		commit(t, s, func(b *storage.Batch) {
			for _, value := range values {
				seq++
				b.Append(slot, put(1, seq, "counter", value), 0)
			}
		})
	}
	if write("0"); s.IsCached(slot, "counter") {
		t.Error("a key is cached that was only written")
	}
	valueOf(t, s, slot, "counter")
	for _, values := range [][]string{{"longer"}, {strings.Repeat("x", 4000)}, {""}, {"first", "second"}} {
		write(values...)
		if cached, got := s.IsCached(slot, "counter"), valueOf(t, s, slot, "counter"); !cached || got != values[len(values)-1] {
			t.Errorf("after %q: got %q; cached: %v", values, got, cached)
		}
	}
	tooLarge := strings.Repeat("x", 4090) // with its key; a longer value would leave its record
	if write(tooLarge); valueOf(t, s, slot, "counter") != tooLarge {
		t.Error("a value that is too large for the cache has not replaced the cached one")
	}
}

// To look up a deleted key, Pebble steps over all of its versions, so each use of a lock would be slower than the last.
func TestRepeatedlyCreatedAndDeletedKeyIsServedFromCache(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	seq := partition.Seq(0)
	writeIf := func(want string, e *partition.Entry) {
		if got := valueOf(t, s, slot, "lock"); got != want {
			t.Fatalf("before entry %s: got %q, want %q", e.ID, got, want)
		}
		commit(t, s, func(b *storage.Batch) { b.Append(slot, e, 0) })
		seq++
	}
	lockAndUnlock := func() {
		owner := fmt.Sprint("owner", seq)
		writeIf("-", put(1, seq+1, "lock", owner))
		writeIf(owner, remove(1, seq+1, "lock", false))
	}
	lockAndUnlock()

	lookups := s.CountLookups(func() {
		for range 100 {
			lockAndUnlock()
		}
	})

	if lookups != 0 {
		t.Errorf("100 uses of a lock made %d lookups in Pebble, want 0", lookups)
	}
}

// A lock that is created if absent and deleted unconditionally is never read while it exists.
func TestKeyThatIsOnlyReadWhileAbsentIsServedFromCache(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	write := func(e *partition.Entry) { commit(t, s, func(b *storage.Batch) { b.Append(slot, e, 0) }) }

	lookups := s.CountLookups(func() {
		for seq := partition.Seq(1); seq < 200; seq += 2 {
			if got := valueOf(t, s, slot, "lock"); got != "-" {
				t.Fatalf("before entry %d: got %q, want no value", seq, got)
			}
			write(put(1, seq, "lock", "owner"))
			write(remove(1, seq+1, "lock", false))
		}
	})
	if lookups != 1 {
		t.Errorf("100 uses of a lock made %d lookups in Pebble, want 1", lookups)
	}

	write(put(1, 201, "lock", "last owner"))
	if got := valueOf(t, s, slot, "lock"); got != "last owner" {
		t.Errorf("after the key was created: got %q, want %q", got, "last owner")
	}
}

func TestEmptyRecordIsNotCachedAsDeleted(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "truncated", "v"), 0) })
	closeStore(t, s)
	overwrite(t, fs, []byte("truncated"), func([]byte) []byte { return nil })
	s = open(t, fs)

	for i := range 2 {
		_, _, closer, err := s.Get(slot, []byte("truncated"), 0)
		closer.Close()
		if !errors.Is(err, storage.ErrCorrupt) {
			t.Errorf("read %d: got error %v, want ErrCorrupt", i+1, err)
		}
	}
}

func TestEmptyMetadataIsNotCachedAsDeleted(t *testing.T) {
	s := open(t, vfs.NewMem())
	for _, value := range [][]byte{[]byte("first"), {}, []byte("second"), nil, {}} {
		must(t, s.SetMeta(map[string][]byte{"name": value}))
		got, found, err := s.Meta("name")
		if err != nil || found != (value != nil) || string(got) != string(value) {
			t.Errorf("after writing %#v: got %q, found %t, error %v", value, got, found, err)
		}
	}
}
