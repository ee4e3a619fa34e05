package storage

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// compactionFile is an sstable that a compaction is writing. Unlike other files in failStopFS, it passes out-of-space
// errors on to Pebble. This is safe because nothing refers to the sstable until the compaction succeeds: Pebble removes
// the file and retries later.
//
// A compaction must never use up the last free space, which the WAL and flushes need, even to store deletes.
type compactionFile struct {
	failStopFile
	checkSpace     func() error
	uncheckedBytes int // written since the last checkSpace
}

const (
	// compactionCategory is how Pebble labels the output files of compactions.
	compactionCategory vfs.DiskWriteCategory = "pebble-compaction"
	// A compaction leaves enough free space to flush all memtables: compactionHeadroom bytes, or
	// 1/compactionHeadroomDivisor of the disk if that is less.
	compactionHeadroom        = maxMemTables * memTableBytes
	compactionHeadroomDivisor = memTableDiskDivisor / maxMemTables
	// On a small disk that is too little, because memtables have a minimum size, and compactions check the space only now and
	// then. So a compaction leaves at least minCompactionHeadroom. On a tiny disk it leaves 1/tinyDiskHeadroomDivisor, which is
	// half the largest disk reserve, so that compactions still run as long as the node accepts values.
	minCompactionHeadroom   = maxMemTables*minMemTableBytes + 2*spaceCheckBytes
	tinyDiskHeadroomDivisor = 16
	// spaceCheckBytes is the number of bytes written to an sstable between checks of the free space. Smaller sstables
	// are never checked, so a compaction that mostly drops deleted data can still run on a nearly full disk.
	spaceCheckBytes = 1 << 20
)

var errNoCompactionSpace = errors.New("no space for a compaction")

// compactionHeadroomOf returns how many bytes a compaction must leave free on a disk of the given size.
func compactionHeadroomOf(diskBytes uint64) uint64 {
	atLeast := min(minCompactionHeadroom, diskBytes/tinyDiskHeadroomDivisor)
	return max(atLeast, min(compactionHeadroom, diskBytes/compactionHeadroomDivisor))
}

func (f failStopFS) createForCompaction(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	checkSpace := func() error {
		usage, err := f.GetDiskUsage(f.PathDir(name))
		if err == nil && usage.AvailBytes < compactionHeadroomOf(usage.TotalBytes) {
			return errNoCompactionSpace
		}
		return nil // if the free space is unknown, rely on the write to report a full disk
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
