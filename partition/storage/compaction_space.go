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
	hasRoom   func() error
	unchecked int // bytes written since hasRoom was asked
}

const (
	// compactions is the category of their files in Pebble.
	compactions vfs.DiskWriteCategory = "pebble-compaction"
	// A compaction leaves as much space free as all memtables need, or on a small disk this share.
	compactionSpare      = memTables * memTableBytes
	compactionSpareShare = memTableDiskShare / memTables
	// roomInterval is how many bytes of a table are written between two checks of the free space. Less than
	// that may always be written. So on a full disk a compaction succeeds if it has only deletes and what
	// they delete.
	roomInterval = 1 << 20
)

// errNoRoom is what a compaction fails with.
var errNoRoom = errors.New("no space for a compaction")

func (f failStop) createForCompaction(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	hasRoom := func() error {
		usage, err := f.GetDiskUsage(f.PathDir(name))
		if err == nil && usage.AvailBytes < min(compactionSpare, usage.TotalBytes/compactionSpareShare) {
			return errNoRoom
		}
		return nil // if that is not known, the write will tell
	}
	file, err := f.file(func() (vfs.File, error) { return f.FS.Create(name, c) })
	return &compactionFile{failStopFile: file.(failStopFile), hasRoom: hasRoom}, err
}

func (f *compactionFile) Write(p []byte) (int, error) {
	if f.unchecked += len(p); f.unchecked >= roomInterval {
		f.unchecked = 0
		if err := f.hasRoom(); err != nil {
			return 0, err
		}
	}
	if f.failure.err() != nil {
		return len(p), nil
	}
	_, err := f.File.Write(p)
	f.failure.stall.operations.Add(1)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return 0, fmt.Errorf("%w: %w", errNoRoom, err)
	}
	if err != nil {
		f.failure.fail(err)
	}
	return len(p), nil
}
