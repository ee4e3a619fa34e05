package storage_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pipelinedht/partition/storage"
)

// A disk that is mounted late has a store of its own, whose files have the same names.
func TestStoreFailsWritesAfterItsDirectoryIsReplaced(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	s, err := storage.Open(storage.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	meta := map[string][]byte{"k": []byte("v")}
	if err := errors.Join(s.SetMeta(meta), os.Rename(dir, dir+" hidden"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}

	_ = s.Flush() // Pebble does not see the failure
	err = s.SetMeta(meta)
	_ = s.Close() // it repeats the failure

	if !errors.Is(err, storage.ErrFailed) {
		t.Errorf("a write: got %v, want %v", err, storage.ErrFailed)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the other directory has %v, error %v", files, err)
	}
}
