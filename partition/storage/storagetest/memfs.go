package storagetest

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Cloneable wraps mem so that a test can call mem.CrashClone while a store is running on it.
func Cloneable(mem *vfs.MemFS) vfs.FS { return cloneableFS{mem} }

type cloneableFS struct{ vfs.FS }

// ReuseForWrite overrides the MemFS method, which takes its read lock twice and deadlocks if a clone starts in between.
func (fs cloneableFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Rename(old, name); err != nil {
		return nil, err
	}
	return fs.OpenReadWrite(name, c)
}

// ShortWALs limits the zeros that a store preallocates in its WAL to one page. This speeds up tests, because a MemFS
// appends the zeros byte by byte and copies them at each sync.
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

// WriteAt writes at most one page. The store calls it only to preallocate the WAL with zeros.
func (w shortWAL) WriteAt(zeros []byte, offset int64) (int, error) {
	const pageBytes = 4096
	_, err := w.File.WriteAt(zeros[:min(len(zeros), pageBytes)], offset)
	return len(zeros), err
}
