package raftfix

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func TestVerifyDetectsCorruptionInOpenFile(t *testing.T) {
	for _, content := range []string{"a value", "an entry"} {
		path := filepath.Join(t.TempDir(), "raft.db")
		s, err := OpenStore(path, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		entries := []*raft.Log{{Index: 1, Data: []byte("an entry")}, {Index: 2}}
		if err := errors.Join(s.Set([]byte("k"), []byte("a value")), s.StoreLogs(entries), s.Verify()); err != nil {
			t.Fatal(err)
		}

		file, err := os.ReadFile(path)
		file = bytes.ReplaceAll(file, []byte(content), bytes.ToUpper([]byte(content)))
		if err := errors.Join(err, os.WriteFile(path, file, 0o600)); err != nil {
			t.Fatal(err)
		}

		if err := s.Verify(); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %v", content, err)
		}
		if err := errors.Join(s.Close(), s.Verify()); err != nil {
			t.Errorf("after Close: %v", err)
		}
	}
}

func TestMissingEntryIsCorruptionUnlessDeleted(t *testing.T) {
	s := NewMemoryStore(nil)
	err := errors.Join(
		s.StoreLogs([]*raft.Log{{Index: 1}, {Index: 2}}), s.StoreLogs([]*raft.Log{{Index: 3}, {Index: 4}}),
		s.DeleteRange(1, 1), s.DeleteRange(4, 4), s.inner.DeleteRange(2, 2),
	)
	if err != nil {
		t.Fatal(err)
	}

	for index, want := range map[uint64]error{1: raft.ErrLogNotFound, 2: ErrCorrupt, 3: nil, 4: raft.ErrLogNotFound} {
		if err := s.GetLog(index, new(raft.Log)); !errors.Is(err, want) {
			t.Errorf("entry %d: got %v, want %v", index, err, want)
		}
	}
}
