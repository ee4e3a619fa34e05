package storage

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// compactionFile is a table that a compaction writes. Nothing refers to it before the compaction succeeds. So
// Pebble may hear that there is no room for it. Pebble then removes what it wrote, and tries again later.
//
// A compaction must never take the last space. The log and the flushes need it, and so do deletes, which make
// space.
type compactionFile struct {
	failStopFile
	checkSpace     func() error
	uncheckedBytes int // bytes written since checkSpace was asked
}

const (
	// compactionCategory is the category of their files in Pebble.
	compactionCategory vfs.DiskWriteCategory = "pebble-compaction"
	// A compaction leaves as much space free as all memtables need, or on a small disk this share.
	compactionHeadroom        = memTables * memTableBytes
	compactionHeadroomDivisor = memTableDiskShare / memTables
	// spaceCheckBytes is how many bytes of a table are written between two checks of the free space. Less than
	// that may always be written. So on a full disk a compaction succeeds if it has only deletes and what
	// they delete.
	spaceCheckBytes = 1 << 20
)

// errNoCompactionSpace is what a compaction fails with.
var errNoCompactionSpace = errors.New("no space for a compaction")

func (f failStop) createForCompaction(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	checkSpace := func() error {
		usage, err := f.GetDiskUsage(f.PathDir(name))
		if err == nil && usage.AvailBytes < min(compactionHeadroom, usage.TotalBytes/compactionHeadroomDivisor) {
			return errNoCompactionSpace
		}
		return nil // if that is not known, the write will tell
	}
	file, err := f.openForWrite(func() (vfs.File, error) { return f.FS.Create(name, c) })
	return &compactionFile{failStopFile: file.(failStopFile), checkSpace: checkSpace}, err
}

func (f *compactionFile) Write(p []byte) (int, error) {
	if f.uncheckedBytes += len(p); f.uncheckedBytes >= spaceCheckBytes {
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
