// Package storagetest gives tests file systems for a store, and measures its I/O.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package storagetest

import (
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// CountingFS counts the I/O on a store's tables. It does not count the WAL, and does not see reads that the block
// cache or the memtable serves.
type CountingFS struct {
	vfs.FS
	Opens, Reads            atomic.Int64
	BytesRead, BytesWritten atomic.Int64
}

// Open implements vfs.FS.
func (c *CountingFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := c.FS.Open(name, o...)
	if err != nil || !isTable(name) {
		return file, err
	}
	c.Opens.Add(1)
	return countingFile{file, c}, nil
}

// Create implements vfs.FS.
func (c *CountingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := c.FS.Create(name, category)
	if err != nil || !isTable(name) {
		return file, err
	}
	return countingFile{file, c}, nil
}

// TableBytes returns the size of all tables in a directory.
func (c *CountingFS) TableBytes(dir string) (bytes int64, err error) {
	names, err := c.List(dir)
	for _, name := range names {
		if info, err := c.Stat(c.PathJoin(dir, name)); err == nil && isTable(name) { // a compaction may have removed it
			bytes += info.Size()
		}
	}
	return bytes, err
}

func isTable(name string) bool { return strings.HasSuffix(name, ".sst") }

type countingFile struct {
	vfs.File
	counts *CountingFS
}

func (f countingFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.counts.Reads.Add(1)
	f.counts.BytesRead.Add(int64(n))
	return n, err
}

func (f countingFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.counts.BytesWritten.Add(int64(n))
	return n, err
}
