package data

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestWriteFileAtomicRemovesOnlyAbandonedFiles(t *testing.T) {
	dir := t.TempDir()
	killed, err := createPartialFile(dir)
	if err != nil {
		t.Fatal(err)
	}
	killed.Close() // as the end of its process does
	if err := os.WriteFile(filepath.Join(dir, ".monday-1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	_, err = writeFileAtomic(filepath.Join(dir, "monday"), func(*os.File) error {
		_, err := writeFileAtomic(filepath.Join(dir, "meanwhile"), func(*os.File) error { return nil })
		return err
	})
	if err != nil {
		t.Errorf("two writers in one directory: %v", err)
	}
	entries, err := os.ReadDir(dir)
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	if want := []string{".monday-1", "meanwhile", "monday"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("got the files %q, %v, want %q", names, err, want)
	}
}
