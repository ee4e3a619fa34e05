package storage

import (
	"cmp"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

const (
	// memTableBytes is the size of a memtable. It is smaller if Options.Memory is, and on a disk below 3 GiB. A
	// compaction of L0 may need the space of twelve memtables, which must fit in the node's disk reserve, an eighth of
	// such a disk.
	memTableBytes         = 16 << 20
	minMemTableBytes      = 1 << 20
	memTableMemoryDivisor = 6
	memTableDiskDivisor   = 192
	// baseLevelMemTables is the size of the base level, into which L0 is compacted, in memtables.
	baseLevelMemTables = 4
	// maxMemTables is how many memtables may wait for a flush before writes stall.
	maxMemTables = 4
	// residentMemTables is how many memtables usually exist: the active one, and a flushed one that Pebble reuses.
	residentMemTables = 2
	// l0CompactionThreshold starts compactions of L0 at 4 sublevels, because Pebble counts each sublevel twice. With
	// more sublevels a read has to check more filters. With fewer, compactions rewrite data that the next flush
	// overwrites. With Pebble's default, PUTs on disk are 7 % slower.
	l0CompactionThreshold = 8
	// l0StopWritesThreshold is how many sublevels may wait for compaction before writes stall.
	l0StopWritesThreshold = 24
	// Pebble compacts a table ahead of its time if denseDeletesShare of its blocks are mostly deletes, so that scans need
	// not step over them. With its default of 0.1, the steady deletes of receipts add half to the work of compactions.
	denseDeletesShare = 0.4

	// manifestBytes is the size from which Pebble begins a new manifest. A start holds every table that the manifest has
	// ever named in memory, also the deleted ones, so with Pebble's default of 128 MiB it would exceed a small node's limit.
	// The list of a large store's live tables may be longer than this. Pebble then waits until as many tables have come
	// or gone, so it does not write that list again at each flush.
	manifestBytes = 1 << 20

	// The defaults of Options.Memory and Options.OpenFiles.
	defaultDiskMemory = memTableMemoryDivisor * memTableBytes
	defaultOpenFiles  = 512

	// In a store much larger than its cache, each Get and each seek reads a whole data block and a whole index block.
	// So both are small. Only the top level of a table's index has to stay cached.
	dataBlockBytes  = 4 << 10
	indexBlockBytes = 4 << 10

	// The target size of a table doubles from level to level, up to maxTableBytes. A compaction reads up to 25 tables,
	// and needs as much free space until it ends. tableDiskDivisor limits that to a twentieth of the disk.
	minTableBytes    = 2 << 20
	maxTableBytes    = 64 << 20
	tableDiskDivisor = 512
)

// The record cache always has baseRecordCacheBytes, beside Options.Memory. Of what that budget has above its default, it
// gets 1/recordCacheDivisor. A node reads only the keys that it is primary for, so with three replicas, records that fill
// this part are a third of a store that would fill the block cache.
const (
	baseRecordCacheBytes = 16 << 20
	recordCacheDivisor   = 4
)

// extraRecordCacheBytes returns what the record cache takes from the block cache. It takes nothing from one whose size
// the user has chosen.
func extraRecordCacheBytes(o Options) int64 {
	if o.CacheBytes != 0 {
		return 0
	}
	return max(o.Memory-defaultDiskMemory, 0) / recordCacheDivisor
}

// pebbleFormat is pinned. With FormatNewest, a release with a newer Pebble would upgrade the files at its first start,
// and users could not downgrade. So raise it only one release after upgrading Pebble.
const pebbleFormat = pebble.FormatValueSeparation

// pebbleOptions tunes Pebble for up to a few hundred GB on a few cores. Blocks are compressed with Snappy. Pebble stores
// a block uncompressed if it hardly shrinks, so incompressible values cost nothing to decompress.
func pebbleOptions(o Options, f *failure) *pebble.Options {
	memory := cmp.Or(o.Memory, defaultDiskMemory)
	memTable := min(memTableBytes, memory/memTableMemoryDivisor)
	largestTable := int64(maxTableBytes)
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
		CacheSize:                   memory, // Pebble reserves the memtables from the cache
		MemTableSize:                uint64(memTable),
		LBaseMaxBytes:               baseLevelMemTables * memTable,
		MemTableStopWritesThreshold: maxMemTables,
		L0CompactionThreshold:       l0CompactionThreshold,
		L0StopWritesThreshold:       l0StopWritesThreshold,
		MaxManifestFileSize:         cmp.Or(o.ManifestBytes, manifestBytes),
		MaxOpenFiles:                cmp.Or(o.OpenFiles, defaultOpenFiles),
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, min(runtime.GOMAXPROCS(0), runtime.NumCPU())/2) },
		BlockPropertyCollectors:     []func() pebble.BlockPropertyCollector{newTallyCollector},
		EventListener: &pebble.EventListener{
			DataCorruption: f.onTableCorruption, WriteStallBegin: f.onWriteStallBegin, WriteStallEnd: f.onWriteStallEnd,
		},
	}

	// Otherwise an excise could be left to a later flush, or to the next Open, where nothing watches its reads (excise.go).
	p.Experimental.DisableIngestAsFlushable = func() bool { return true }
	p.Experimental.TombstoneDenseCompactionThreshold = denseDeletesShare

	for i := range p.Levels {
		p.TargetFileSizes[i] = min(minTableBytes<<i, largestTable)
		p.Levels[i].BlockSize = dataBlockBytes
		p.Levels[i].IndexBlockSize = indexBlockBytes
		// End a block before a large value, even if the block is almost empty. Otherwise a listing of keys would read the
		// value that follows the last data record of each replica.
		p.Levels[i].BlockSizeThreshold = 1
		p.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.SnappyCompression }
	}
	return p
}
