package storage

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// A corrupt sstable is repaired in five steps:
//
//	1. A read, a compaction or the scrub hits a bad block and marks the sstable suspect.     here, scrub.go
//	2. Repair reads the sstable to find the slots whose keys the block may have held.        table_check.go
//	3. The caller replaces the replicas in those slots, and drops the key index if affected.
//	4. Repair excises the slots from all sstables.                                           excise.go
//	5. Reclaim rewrites the rest of the sstable, after which Pebble deletes the file.        reclaim_pinned.go
//
// Corruption in the node's own slot or in the manifest cannot be repaired. Store.Corruption reports it until the file is
// obsolete or a scrub finds the file intact.

// asCorruption reports whether a Pebble error means that a file is corrupt. cause names the file, if it is known.
func asCorruption(err error) (cause error, corrupt bool) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details), true
	}
	return err, pebble.IsCorruptionError(err)
}

// SlotRange is the slots from First to Last, inclusive.
type SlotRange struct{ First, Last Slot }

func (r SlotRange) Contains(s Slot) bool { return r.First <= s && s <= r.Last }

func (r SlotRange) overlaps(o SlotRange) bool { return r.First <= o.Last && o.First <= r.Last }

func (r SlotRange) union(o SlotRange) SlotRange {
	return SlotRange{min(r.First, o.First), max(r.Last, o.Last)}
}

// knownCorruption tracks the corruption found in the store's files since Open.
type knownCorruption struct {
	files    atomic.Uint64                   // number of corrupt files found
	manifest atomic.Pointer[corruptManifest] // set if the last scrub found the manifest corrupt
	ownSlot  atomic.Pointer[error]           // set if the last Repair found corruption in nodeSlot
	slots    atomic.Pointer[[]SlotRange]     // slots in which the last Repair found corruption
	blocksL0 atomic.Bool                     // the last L0 compaction failed on corruption

	mu     sync.Mutex
	tables map[string]corruptTable // by path
}

type corruptManifest struct {
	name string
	err  error
}

type corruptTable struct {
	isSuspect bool    // a read failed outside the known bad blocks, so Repair must examine the file
	extent    *extent // nil until Repair has found bad blocks
}

// has reports whether an sstable is known or suspected to be corrupt.
func (k *knownCorruption) has(path string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tables[path] != corruptTable{}
}

func (k *knownCorruption) cloneTables() map[string]corruptTable {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.tables)
}

func (k *knownCorruption) setExtent(path string, e *extent) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tables[path] = corruptTable{extent: e}
}

func (k *knownCorruption) forget(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.tables, path)
}

// overlapsKeyRange reports whether the key range from start to end overlaps a corrupt slot.
func (k *knownCorruption) overlapsKeyRange(start, end []byte) bool {
	slots := k.slots.Load()
	return slots != nil && slices.ContainsFunc(*slots, SlotRange{slotOf(start), slotOf(end)}.overlaps)
}

// onTableCorruption is called by every Pebble read that hits a bad block, before the read returns.
func (f *failure) onTableCorruption(info pebble.DataCorruptionInfo) {
	if f.suspectTable(info.Path, info.Details) {
		f.abortExcise(corruptStoreError("%s: %w", info.Path, info.Details))
	}
}

// suspectTable records a read error in an sstable, and reports whether the error lies outside the file's known
// corruption. It ignores errors once the store has failed: failStopFS then drops writes, so new sstables look corrupt
// too.
func (f *failure) suspectTable(path string, cause error) (isNew bool) {
	k := &f.damage
	k.mu.Lock()
	defer k.mu.Unlock()

	t, isKnown := k.tables[path]
	if t.extent.explains(cause) || f.cause.Load() != nil {
		return false
	}
	if !isKnown {
		f.reportCorruptFile(path, cause)
	}

	if k.tables == nil {
		k.tables = make(map[string]corruptTable)
	}
	t.isSuspect = true
	k.tables[path] = t
	return true
}

func (f *failure) reportCorruptFile(path string, cause error) {
	f.damage.files.Add(1)
	// Log only the text, because the error value would add a stack trace.
	f.log.Error("a file of the store is corrupt: check the disk", "file", path, "error", cause.Error())
}

// blockInError extracts the offset of a bad block, which Pebble exposes only in the error's text.
var blockInError = regexp.MustCompile(`block (\d+)/\d+`)

// explains reports whether err concerns a block that is already known to be corrupt. It returns false if e is nil or
// the answer is uncertain.
func (e *extent) explains(err error) bool {
	if e == nil {
		return false
	}
	match := blockInError.FindStringSubmatch(err.Error())
	if match == nil {
		return e.bytes == wholeFile
	}
	offset, err := strconv.ParseInt(match[1], 10, 64)
	return err == nil && e.bytes.contains(offset)
}

// maxBlockedDebt is the CompactionDebt at which the node must stop accepting writes while corruption blocks L0
// compactions. In that state a write stall would never end, and would also block Repair and Close. The margin below 1
// leaves space in L0 for queued memtables and for the flushes that restarts cause.
const maxBlockedDebt = 0.75

var errBlocked = corruptStoreError("a corrupt SSTable cannot be compacted, so there is no room for more writes")

// Corruption describes the corruption in a store's files.
type Corruption struct {
	Files uint64 // number of files found corrupt since Open
	// Err is set if Repair cannot remove the corruption, or cannot do so before writes stall. It wraps ErrCorrupt and
	// includes advice for the operator. Intact data remains readable.
	Err error
	// BlocksWrites says that further writes would soon hang.
	BlocksWrites bool
}

// Corruption reports the known corruption. The call is cheap if there is none.
func (s *Store) Corruption() Corruption {
	k := &s.failure.damage
	d := Corruption{Files: k.files.Load(), BlocksWrites: k.blocksL0.Load() && s.CompactionDebt() >= maxBlockedDebt}
	if d.BlocksWrites {
		d.Err = errBlocked
	} else if m := k.manifest.Load(); m != nil && s.failure.isCurrentManifest(m.name) {
		d.Err = m.err
	} else if err := k.ownSlot.Load(); err != nil {
		d.Err = *err
	}
	return d
}
