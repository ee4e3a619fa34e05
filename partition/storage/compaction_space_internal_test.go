package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A flush that finds no space stops the node, so even on a small disk a compaction must leave room for all memtables.
func TestCompactionLeavesRoomForFlushesOnSmallDisk(t *testing.T) {
	const diskBytes = 104 << 20
	for free, want := range map[uint64]error{maxMemTables * minMemTableBytes: errNoCompactionSpace, diskBytes / 8: nil} {
		disk := vfs.NewMem()
		disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: free, TotalBytes: diskBytes})
		file, err := failStopFS{disk, new(failure)}.createForCompaction("table", compactionCategory)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := file.Write(make([]byte, spaceCheckBytes)); !errors.Is(err, want) {
			t.Errorf("with %d MiB free, the compaction's write returns %v, want %v", free>>20, err, want)
		}
	}
}
