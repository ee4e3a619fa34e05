package storage

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// compactionFile is a table that a compaction is writing. It is the one file whose out-of-space errors Pebble gets to
// see (compare failStopFS). That is safe because nothing refers to the table until the compaction succeeds: Pebble
// removes it and retries later.
//
// A compaction must never use up the last free space. The WAL and flushes need it, and so do the deletes that would
// free space.
type compactionFile struct {
	failStopFile
	checkSpace     func() error
	uncheckedBytes int // written since the last checkSpace
}

const (
	// compactionCategory is how Pebble labels the output files of compactions.
	compactionCategory vfs.DiskWriteCategory = "pebble-compaction"
	// A compaction leaves enough space free to flush all memtables. On a small disk that is a fraction of the disk.
	compactionHeadroom        = maxMemTables * memTableBytes
	compactionHeadroomDivisor = memTableDiskDivisor / maxMemTables
	// spaceCheckBytes is how much is written to a table between two checks of the free space. A smaller table is never
	// checked. So even on a full disk a compaction succeeds if its input is only deletes and the data that they delete.
	spaceCheckBytes = 1 << 20
)

var errNoCompactionSpace = errors.New("no space for a compaction")

func (f failStopFS) createForCompaction(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	checkSpace := func() error {
		usage, err := f.GetDiskUsage(f.PathDir(name))
		if err == nil && usage.AvailBytes < min(compactionHeadroom, usage.TotalBytes/compactionHeadroomDivisor) {
			return errNoCompactionSpace
		}
		return nil // if the free space is unknown, the write itself will fail
	}
	file, err := f.openForWrite(func() (vfs.File, error) { return f.FS.Create(name, c) })
	return &compactionFile{failStopFile: file.(failStopFile), checkSpace: checkSpace}, err
}

func (f *compactionFile) Write(p []byte) (int, error) {
	f.uncheckedBytes += len(p)
	if f.uncheckedBytes >= spaceCheckBytes {
		f.uncheckedBytes = 0
		if err := f.checkSpace(); err != nil {
			return 0, err
		}
	}
	if f.failure.err() != nil {
		return len(p), nil
	}

	_, err := f.File.Write(p)
	f.failure.stall.diskOps.Add(1)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return 0, fmt.Errorf("%w: %w", errNoCompactionSpace, err)
	}
	if err != nil {
		f.failure.fail(err)
	}
	return len(p), nil
}
