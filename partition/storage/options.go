package storage

import (
	"cmp"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

const (
	// memTableBytes is how much is written before a flush makes a table of it. It is less if Options.Memory
	// is smaller, and on a disk below 3 GiB. There a compaction of level 0 may need twelve times as much
	// space, and has to find it in the node's reserve, an eighth of such a disk.
	memTableBytes         = 16 << 20
	minMemTableBytes      = 1 << 20
	memTableMemoryDivisor = 6
	memTableDiskDivisor   = 192
	// baseLevelMemTables is how many memtables the level below level 0 holds.
	baseLevelMemTables = 4
	// maxMemTables is how many memtables of that size may wait for their flush. Beyond that, commits wait.
	maxMemTables = 4
	// residentMemTables is how many there are most of the time: Pebble keeps a flushed one for reuse.
	residentMemTables = 2
	// l0CompactionThreshold says when compactions of level 0 begin. Pebble counts each sublevel twice, so they begin at
	// half as many, which is 4. With more sublevels a read has to check more filters. With fewer, compactions
	// rewrite what the next flush overwrites. With Pebble's own number PUTs on disk are 7 % slower.
	l0CompactionThreshold = 8
	// l0StopWritesThreshold is how many sublevels may wait for compaction. Beyond that, commits wait.
	l0StopWritesThreshold = 24

	// defaultDiskMemory and defaultOpenFiles are the defaults of Options.Memory and Options.OpenFiles.
	defaultDiskMemory = memTableMemoryDivisor * memTableBytes
	defaultOpenFiles  = 512

	// In a store much larger than its cache, a Get reads one data block and one index block, whole, and so
	// does each seek of a scan. So both are small. Only the top level of a table's index has to stay cached.
	dataBlockBytes  = 4 << 10
	indexBlockBytes = 4 << 10

	// Tables double in size from level to level, up to maxTableBytes. A compaction takes in up to 25 tables,
	// and needs as much free space until it ends. With tableDiskDivisor that is a twentieth of the disk.
	minTableBytes    = 2 << 20
	maxTableBytes    = 64 << 20
	tableDiskDivisor = 512
)

// pebbleFormat is the format of Pebble's files. It is not FormatNewest, because then a release with a newer
// Pebble would change the files at its first start, and users could not go back to the release before. So
// raise it one release later.
const pebbleFormat = pebble.FormatValueSeparation

// pebbleOptions suit up to some hundred GB on a few cores. Blocks are compressed with Snappy. One that hardly
// shrinks is stored as it is, and costs nothing to decompress.
func pebbleOptions(o Options, f *failure) *pebble.Options {
	memory := cmp.Or(o.Memory, defaultDiskMemory)
	memTable, largestTable := min(memTableBytes, memory/memTableMemoryDivisor), int64(maxTableBytes)
	if usage, err := o.FS.GetDiskUsage(o.FS.PathDir(o.Dir)); err == nil {
		memTable = min(memTable, max(minMemTableBytes, int64(usage.TotalBytes/memTableDiskDivisor)))
		largestTable = min(largestTable, max(minTableBytes, int64(usage.TotalBytes/tableDiskDivisor)))
	}
	if o.CacheBytes != 0 {
		memory = o.CacheBytes + residentMemTables*memTable
	}
	p := &pebble.Options{
		FS:                          failStopFS{o.FS, f},
		FormatMajorVersion:          pebbleFormat,
		Logger:                      f,
		CacheSize:                   memory, // Pebble takes the memtables out of it
		MemTableSize:                uint64(memTable),
		LBaseMaxBytes:               baseLevelMemTables * memTable,
		MemTableStopWritesThreshold: maxMemTables,
		L0CompactionThreshold:       l0CompactionThreshold,
		L0StopWritesThreshold:       l0StopWritesThreshold,
		MaxOpenFiles:                cmp.Or(o.OpenFiles, defaultOpenFiles),
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, min(runtime.GOMAXPROCS(0), runtime.NumCPU())/2) },
		BlockPropertyCollectors:     []func() pebble.BlockPropertyCollector{newTallyCollector},
		EventListener: &pebble.EventListener{
			BackgroundError: f.onBackgroundError, DataCorruption: f.onTableCorruption, WriteStallBegin: f.onWriteStallBegin, WriteStallEnd: f.onWriteStallEnd,
		},
	}
	for i := range p.Levels {
		p.TargetFileSizes[i] = min(minTableBytes<<i, largestTable)
		p.Levels[i].BlockSize, p.Levels[i].IndexBlockSize = dataBlockBytes, indexBlockBytes
		// A block ends before a large value, however little it has. Otherwise a list of keys would read the value
		// that follows the last data record of each replica.
		p.Levels[i].BlockSizeThreshold = 1
		p.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.SnappyCompression }
	}
	return p
}
