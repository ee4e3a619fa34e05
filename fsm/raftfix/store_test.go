package raftfix

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/tests/pipenet"
)

func noFatal(t *testing.T) func(error) {
	return func(err error) { t.Errorf("fatal: %v", err) }
}

// populatedStore returns the path of a store with entries 51 to 100, a snapshot up to entry 60, and a vote.
func populatedStore(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	var entries []*raft.Log
	for i := uint64(1); i <= 100; i++ {
		entries = append(entries, &raft.Log{Index: i, Term: 1, Data: fmt.Appendf(nil, "command %d", i)})
	}
	sink, err := s.Create(1, 60, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(sink, `["state"]`); err != nil {
		t.Fatal(err)
	}
	err = errors.Join(sink.Close(), s.StoreLogs(entries), s.DeleteRange(0, 50),
		s.SetUint64(keyTerm, 9), s.SetUint64(keyVoteTerm, 9), s.Set(keyVotedFor, []byte("a")), s.Close())
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// startOnStore starts and stops Raft on a store, and returns the error.
func startOnStore(t *testing.T, path string) error {
	t.Helper()
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		return err
	}
	r, err := Start(config(t, "a"), &journal{}, s, pipenet.New().ListenRaft("a"))
	if err == nil {
		err = r.Close()
	}
	return errors.Join(err, s.Close())
}

func TestStoreDetectsBitFlips(t *testing.T) {
	if err := startOnStore(t, populatedStore(t)); err != nil {
		t.Fatalf("undamaged: %v", err)
	}

	for _, text := range []string{"command 80", `["state"]`, `"Index":60`, "CurrentTerm"} {
		path := populatedStore(t)
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		for at := 0; ; {
			i := strings.Index(string(content[at:]), text)
			if i < 0 {
				break
			}
			at += i + len(text)
			content[at-1] ^= 1
			if text == "CurrentTerm" { // corrupt the value instead of the key
				content[at-1] ^= 1
				content[at+7] ^= 1
			}
		}
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}

		if err := startOnStore(t, path); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a bit of %q flipped: %v, want %v", text, err, ErrCorrupt)
		}
	}
}

func TestStoreDetectsTruncatedFile(t *testing.T) {
	for _, size := range []int64{100, 5000, 1 << 14} {
		path := populatedStore(t)
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}
		if err := startOnStore(t, path); !errors.Is(err, ErrCorrupt) {
			t.Errorf("cut to %d bytes: %v, want %v", size, err, ErrCorrupt)
		}
	}
}

// Raft panics if entries are missing between the snapshot and the log.
func TestStoreDetectsGapAfterSnapshot(t *testing.T) {
	path := populatedStore(t)
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.DeleteRange(51, 70), s.Close()); err != nil {
		t.Fatal(err)
	}
	if err := startOnStore(t, path); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want %v", err, ErrCorrupt)
	}
}

func TestStoreLocksItsFile(t *testing.T) {
	path := populatedStore(t)
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := OpenStore(path, noFatal(t)); !errors.Is(err, ErrLocked) {
		t.Errorf("a second time: %v, want %v", err, ErrLocked)
	}
}

// failingStore is a store that fails. If hang is set, a write first blocks until it is closed.
type failingStore struct {
	*raft.InmemStore
	hang chan struct{}
}

func (f failingStore) StoreLogs([]*raft.Log) error {
	if f.hang != nil {
		<-f.hang
	}
	return errors.New("broken")
}

func (failingStore) GetLog(uint64, *raft.Log) error { return errors.New("broken") }

func TestStoreReportsWriteStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewMemoryStore(noFatal(t))
		hang := make(chan struct{})
		s.inner = failingStore{raft.NewInmemStore(), hang}
		go s.StoreLog(&raft.Log{})

		time.Sleep(time.Minute + time.Millisecond)
		during := s.WriteStall()
		close(hang)
		synctest.Wait()

		if after := s.WriteStall(); during != time.Minute || after != 0 {
			t.Errorf("the stall is %v after a minute, and %v when it is over", during, after)
		}
	})
}

// Raft would go on after a failed write, and panic after a failed read.
func TestStoreFailureCallsFatalAndNeverReturnsToRaft(t *testing.T) {
	for name, do := range map[string]func(*Store) error{
		"read":  func(s *Store) error { return s.GetLog(1, new(raft.Log)) },
		"write": func(s *Store) error { return s.StoreLog(&raft.Log{}) },
	} {
		fatalCalls := 0
		s := NewMemoryStore(func(error) { fatalCalls++ })
		s.inner = failingStore{InmemStore: raft.NewInmemStore()}
		s.started.Store(true)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			t.Errorf("%s: returned to Raft: %v", name, do(s))
		}()
		<-ended
		if fatalCalls != 1 {
			t.Errorf("%s: fatal was called %d times", name, fatalCalls)
		}
	}
}

// Raft compacts its log outside its main loop, which may have emptied the log just before.
func TestStoreDeleteRangeIgnoresMissingEntries(t *testing.T) {
	s := NewMemoryStore(noFatal(t))
	for i := uint64(1); i <= 10; i++ {
		if err := s.StoreLog(&raft.Log{Index: i}); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(s.DeleteRange(0, 11), s.DeleteRange(0, 8), s.DeleteRange(3, 20), s.StoreLog(&raft.Log{Index: 21}))
	if err != nil {
		t.Fatal(err)
	}
	if first, last, err := s.indexRange(); first != 21 || last != 21 || err != nil {
		t.Errorf("the log is %d to %d, %v; want 21", first, last, err)
	}
}

// Raft lists snapshots while it writes one.
func TestStoreListsOnlyCompleteSnapshots(t *testing.T) {
	s := NewMemoryStore(noFatal(t))
	create := func(index uint64, text string) raft.SnapshotSink {
		sink, err := s.Create(1, index, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(sink, text); err != nil {
			t.Fatal(err)
		}
		return sink
	}

	expect := func(when, want string) {
		t.Helper()
		list, err := s.List()
		if err != nil || len(list) != 1 {
			t.Fatalf("%s: list %v, %v", when, list, err)
		}
		meta, content, err := s.Open(list[0].ID)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if b, _ := io.ReadAll(content); string(b) != want || meta.Size != int64(len(want)) {
			t.Fatalf("%s: got %q of size %d, want %q", when, b, meta.Size, want)
		}
	}

	if list, err := s.List(); err != nil || len(list) != 0 {
		t.Fatalf("new: %v, %v", list, err)
	}

	one := create(1, "one")
	if err := one.Close(); err != nil {
		t.Fatal(err)
	}

	two := create(2, "tw")
	expect("while the next is written", "one")
	if err := errors.Join(two.Cancel(), two.Close()); err != nil {
		t.Fatal(err)
	}
	expect("after the next was cancelled", "one")

	if err := create(3, "three").Close(); err != nil {
		t.Fatal(err)
	}
	expect("after the next but one", "three")
	if _, _, err := s.Open(one.ID()); err == nil {
		t.Fatal("the first is still there")
	}
}

// bbolt keeps its locks if it panics at the start of a transaction, or during a rollback.
func TestStoreThatIsTruncatedWhileOpenFailsAndCloses(t *testing.T) {
	for _, pages := range []int{0, 2} {
		for name, use := range map[string]func(*Store) error{
			"read":   func(s *Store) error { return s.GetLog(70, new(raft.Log)) },
			"append": func(s *Store) error { return s.StoreLog(&raft.Log{Index: 101}) },
			"set":    func(s *Store) error { return s.SetUint64(keyTerm, 10) },
			"verify": (*Store).Verify,
		} {
			path := populatedStore(t)
			s, err := OpenStore(path, noFatal(t))
			if err != nil {
				t.Fatal(err)
			}
			if err := os.Truncate(path, int64(pages*os.Getpagesize())); err != nil {
				t.Fatal(err)
			}

			for range 2 {
				if err := use(s); !errors.Is(err, ErrCorrupt) {
					t.Errorf("%s with %d pages: got %v, want ErrCorrupt", name, pages, err)
				}
			}
			if err := s.Close(); err != nil {
				t.Errorf("%s with %d pages: Close: %v", name, pages, err)
			}
			if s, err = OpenStore(path, noFatal(t)); err == nil {
				s.Close()
			} else if errors.Is(err, ErrLocked) {
				t.Errorf("%s with %d pages: the file is still locked", name, pages)
			}
		}
	}
}

// In a mapped file, a transient read error looks like a truncation. The scrubber therefore verifies again.
func TestStoreWorksAgainAfterInspectionMeetsTransientFault(t *testing.T) {
	path := populatedStore(t)
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	// Verify reads the pages by the file's name. Only the mapped file is cut short, so that the fault is met by bbolt.
	mapped := path + ".mapped"
	intact, err := os.ReadFile(path)
	err = errors.Join(err, os.Rename(path, mapped), os.WriteFile(path, intact, 0o600), os.Truncate(mapped, int64(2*os.Getpagesize())))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Verify(); !errors.Is(err, ErrCorrupt) || s.HasCommand(70, []byte("command 70")) {
		t.Errorf("got %v, want ErrCorrupt and no command", err)
	}

	if err := errors.Join(os.WriteFile(mapped, intact, 0o600), s.Verify(), s.StoreLog(&raft.Log{Index: 101})); err != nil {
		t.Errorf("once the file is readable again: %v", err)
	}
}
