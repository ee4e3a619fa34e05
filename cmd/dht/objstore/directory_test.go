package objstore

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func newDirectory(t *testing.T) Store {
	s, err := Open(filepath.Join(t.TempDir(), "new", "repository"), Options{Create: true})
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func TestDirectorySatisfiesStoreContract(t *testing.T) {
	checkContract(t, newDirectory(t))
	checkSingleWriter(t, newDirectory(t))
}

func TestDirectoryWriterStopsWithoutItsLockFile(t *testing.T) {
	s := newDirectory(t)
	first := lock(t, s)
	must(t, put(t, first, "a", 1))
	unfinished := filepath.Join(s.String(), partialDir, "x")
	must(t, os.WriteFile(unfinished, nil, fileMode))
	must(t, os.Remove(filepath.Join(s.String(), lockName)))
	expectError(t, put(t, first, "b", 1), ErrLockLost)

	lock(t, s)
	expectError(t, first.Delete(t.Context(), "a"), ErrLockLost)
	expectObjects(t, s, "", Object{"a", 1})
	_, err := os.Stat(unfinished)
	expectError(t, err, fs.ErrNotExist)
}

// Otherwise a backup would fail forever, or keep writing to a directory that no restore reads.
func TestDirectoryWriterStopsWhenItsDirectoryIsReplaced(t *testing.T) {
	rename := func(dir string) error { return os.Rename(dir, dir+".old") }
	for _, takeAway := range []func(string) error{rename, os.RemoveAll} {
		s := newDirectory(t)
		w := lock(t, s)
		must(t, takeAway(s.String()))
		must(t, os.Mkdir(s.String(), dirMode))
		expectObjects(t, s, "") // each point starts with a listing
		expectError(t, put(t, w, "a", 1), ErrLockLost)
	}
}

func TestDirectoryRejectsEscapingSymlinks(t *testing.T) {
	s, outside := newDirectory(t), newDirectory(t)
	must(t, put(t, lock(t, outside), "a", 1))
	for _, name := range []string{"link", partialDir} {
		must(t, os.Symlink(outside.String(), filepath.Join(s.String(), name)))
	}
	w := lock(t, s)
	_, getErr := s.Get(t.Context(), "link/a")
	_, listErr := s.List(t.Context(), "link/")
	for i, err := range []error{getErr, listErr, put(t, w, "link/b", 1), w.Delete(t.Context(), "link/a")} {
		if err == nil {
			t.Errorf("call %d has followed the link", i)
		}
	}
	expectObjects(t, outside, "", Object{"a", 1})
}
