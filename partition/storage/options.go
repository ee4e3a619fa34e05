package storage

import (
	"cmp"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

const (
	// memTableBytes is the maximum size of a memtable. Memtables are smaller if Options.Memory is low, or if the disk
	// is smaller than 3 GiB. An L0 compaction may need the space of twelve memtables, and that must fit in the node's
	// disk reserve, which is an eighth of a small disk.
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
	// Pebble compacts an sstable early if denseDeletesShare of its blocks hold mostly deletes, so that scans need not
	// step over them. With Pebble's default of 0.1, the steady deletion of receipts increases compaction work by half.
	denseDeletesShare = 0.4

	// manifestBytes is the size at which Pebble starts a new manifest. At startup, Pebble loads the metadata of every
	// sstable in the manifest, including deleted ones, so its default of 128 MiB would exceed a small node's memory
	// limit.
	//
	// In a large store, the list of live sstables alone may exceed this size. Pebble then rotates the manifest only
	// after a comparable number of sstables has been added or removed, not on every flush.
	manifestBytes = 1 << 20

	// The defaults of Options.Memory and Options.OpenFiles.
	defaultDiskMemory = memTableMemoryDivisor * memTableBytes
	defaultOpenFiles  = 512

	// In a store much larger than its cache, each Get and each seek reads a whole data block and a whole index block.
	// So both are small. Only the top level of a table's index has to stay cached.
	dataBlockBytes  = 4 << 10
	indexBlockBytes = 4 << 10

	// The target size of an sstable doubles from level to level, up to maxTableBytes. A compaction reads up to 25
	// sstables, and needs their size in free space until it ends. tableDiskDivisor limits that space to a twentieth of
	// the disk.
	minTableBytes    = 2 << 20
	maxTableBytes    = 64 << 20
	tableDiskDivisor = 512
)

// The record cache always gets baseRecordCacheBytes in addition to Options.Memory. If Options.Memory exceeds its
// default, the record cache also gets 1/recordCacheDivisor of the excess, and the block cache gets the rest. The ratio
// of 1 to 3 suits three replicas, where a node is the primary, and so the reader, of a third of the keys that it
// stores.
const (
	baseRecordCacheBytes = 16 << 20
	recordCacheDivisor   = 4
)

// extraRecordCacheBytes returns the memory that the record cache takes from the block cache, or 0 if the user has set
// the block cache's size.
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

	// Make excises synchronous. A read error during an excise can drop intact keys, and abortExcise could not catch the
	// error if Pebble deferred the excise to a later flush or the next Open.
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
