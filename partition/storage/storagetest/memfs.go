package storagetest

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Cloneable returns mem for a store that is still running when the test calls mem.CrashClone.
func Cloneable(mem *vfs.MemFS) vfs.FS { return cloneableFS{mem} }

type cloneableFS struct{ vfs.FS }

// ReuseForWrite replaces that of MemFS, which takes its read lock twice, and deadlocks if a clone begins in between.
func (fs cloneableFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Rename(old, name); err != nil {
		return nil, err
	}
	return fs.OpenReadWrite(name, c)
}

// ShortWALs keeps only one page of the zeros that a store writes ahead of the records of a WAL. A MemFS would append
// them byte by byte, and copy them again at each sync.
func ShortWALs(fs vfs.FS) vfs.FS { return shortWALFS{fs} }

type shortWALFS struct{ vfs.FS }

func (fs shortWALFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return file, err
	}
	return shortWAL{file}, nil
}

func (fs shortWALFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.ReuseForWrite(old, name, c)
	if err != nil {
		return nil, err
	}
	return shortWAL{file}, nil
}

type shortWAL struct{ vfs.File }

// WriteAt is used only for the zeros.
func (w shortWAL) WriteAt(zeros []byte, offset int64) (int, error) {
	const pageBytes = 4096
	_, err := w.File.WriteAt(zeros[:min(len(zeros), pageBytes)], offset)
	return len(zeros), err
}
