package storage

import (
	"bufio"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// tableBufferBytes is the size of the writes to an sstable. Pebble writes 4 KiB at a time, and those system calls would
	// take a tenth of the CPU time of flushes and compactions.
	tableBufferBytes = 64 << 10
	// flushCategory is how Pebble labels the output files of flushes.
	flushCategory vfs.DiskWriteCategory = "pebble-memtable-flush"
)

// bufferedTable is an sstable that is being written.
//
// If a sync cannot write the buffer, Close reports the error. Pebble uses an sstable only if both have succeeded, but after
// a failed sync it may abandon the sstable without closing it, which would keep its disk space in use.
type bufferedTable struct {
	vfs.File
	buffer *bufio.Writer // retains its first error
}

// bufferTable wraps the result of creating an sstable.
func bufferTable(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return bufferedTable{file, bufio.NewWriterSize(file, tableBufferBytes)}, nil
}

func (t bufferedTable) Write(p []byte) (int, error) { return t.buffer.Write(p) }

func (t bufferedTable) Sync() error {
	_ = t.buffer.Flush()
	return t.File.Sync()
}

func (t bufferedTable) SyncData() error {
	_ = t.buffer.Flush()
	return t.File.SyncData()
}

func (t bufferedTable) SyncTo(length int64) (full bool, err error) {
	_ = t.buffer.Flush()
	return t.File.SyncTo(length)
}

func (t bufferedTable) Close() error { return errors.Join(t.buffer.Flush(), t.File.Close()) }
