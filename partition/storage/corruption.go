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

// How a damaged table is repaired:
//
//	1. A read, a compaction or the scrub meets a bad block, and the table becomes suspect.   here, scrub.go
//	2. Repair reads the table, and finds the slots that the block may have had keys of.      table_check.go
//	3. The caller replaces the replicas in those slots, and drops the key index if it is one.
//	4. Repair cuts the slots out of all tables.                                              excise.go
//	5. Reclaim rewrites the rest of the table, and so its file goes.                         reclaim_pinned.go
//
// Nothing can replace the node's own slot, or the manifest. Damage says so, until the file is obsolete or a scrub
// finds it whole.

// asCorruption reports whether a Pebble error means that a file is corrupt. cause names the file, if it is known.
func asCorruption(err error) (cause error, corrupt bool) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details), true
	}
	return err, pebble.IsCorruptionError(err)
}

// SlotRange is the slots from First to Last, inclusive.
type SlotRange struct{ First, Last Slot }

// Contains reports whether a slot is in the range.
func (r SlotRange) Contains(s Slot) bool { return r.First <= s && s <= r.Last }

func (r SlotRange) overlaps(o SlotRange) bool { return r.First <= o.Last && o.First <= r.Last }

func (r SlotRange) union(o SlotRange) SlotRange {
	return SlotRange{min(r.First, o.First), max(r.Last, o.Last)}
}

// knownDamage is what an open store has learned of the damage in its files.
type knownDamage struct {
	files    atomic.Uint64                   // see Damage.Files
	manifest atomic.Pointer[damagedManifest] // what the last scrub has found there
	ownSlot  atomic.Pointer[error]           // what the last Repair has found in the node's own slot
	slots    atomic.Pointer[[]SlotRange]     // that had damage at the last Repair
	blocksL0 atomic.Bool                     // the last compaction of level 0 has failed at damage

	mu     sync.Mutex
	tables map[string]damagedTable // by path
}

type damagedManifest struct {
	name string
	err  error
}

type damagedTable struct {
	isSuspect bool    // it has had an error that extent does not explain
	extent    *extent // nil until Repair has found bad blocks
}

// has reports whether a table is damaged or suspect.
func (k *knownDamage) has(path string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tables[path] != damagedTable{}
}

func (k *knownDamage) cloneTables() map[string]damagedTable {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.tables)
}

func (k *knownDamage) setExtent(path string, e *extent) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tables[path] = damagedTable{extent: e}
}

func (k *knownDamage) forget(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.tables, path)
}

// isBetween reports whether the keys from start to end include a slot with damage.
func (k *knownDamage) isBetween(start, end []byte) bool {
	slots := k.slots.Load()
	return slots != nil && slices.ContainsFunc(*slots, SlotRange{slotOf(start), slotOf(end)}.overlaps)
}

// onTableCorruption is called by each of Pebble's reads that meets a bad block, before that read returns.
func (f *failure) onTableCorruption(info pebble.DataCorruptionInfo) {
	if f.suspectTable(info.Path, info.Details) {
		f.abortExcise(corruptStoreError("%s: %w", info.Path, info.Details))
	}
}

// suspectTable records an error in reading a table, and reports whether it is news. Errors after a failure are ignored,
// because a table whose writes were dropped, as on a full disk, looks corrupt too.
func (f *failure) suspectTable(path string, cause error) (isNews bool) {
	k := &f.damage
	k.mu.Lock()
	defer k.mu.Unlock()

	t, isKnown := k.tables[path]
	if t.extent.explains(cause) || f.cause.Load() != nil {
		return false
	}
	if !isKnown {
		f.reportDamagedFile(path, cause)
	}

	if k.tables == nil {
		k.tables = make(map[string]damagedTable)
	}
	t.isSuspect = true
	k.tables[path] = t
	return true
}

func (f *failure) reportDamagedFile(path string, cause error) {
	f.damage.files.Add(1)
	f.log.Error("a file of the store is damaged: check the disk", "file", path, "error", cause.Error()) // the value has a stack trace
}

// blockInError matches the offset and the length of a bad block, which Pebble has only in the text of its error.
var blockInError = regexp.MustCompile(`block (\d+)/\d+`)

// explains reports whether an error is about a block in e, which may be nil. In doubt it is not.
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

// maxBlockedDebt is the CompactionDebt at which writes must end while level 0 cannot be compacted. A write stall would
// then last for ever, and block Repair and Close too. The rest is for the memtables that wait, and for restarts.
const maxBlockedDebt = 0.75

var errBlocked = corruptStoreError("a damaged table cannot be compacted, so there is no room for more writes")

// Damage describes the damage in a store's files.
type Damage struct {
	Files uint64 // that were found damaged since Open
	// Err is an ErrCorrupt with advice, if Repair cannot help, or not in time. All that is intact can still be read.
	Err error
	// BlocksWrites says that further writes would soon hang.
	BlocksWrites bool
}

// Damage is cheap while there is none.
func (s *Store) Damage() Damage {
	k := &s.failure.damage
	d := Damage{Files: k.files.Load(), BlocksWrites: k.blocksL0.Load() && s.CompactionDebt() >= maxBlockedDebt}
	if d.BlocksWrites {
		d.Err = errBlocked
	} else if m := k.manifest.Load(); m != nil && s.failure.isCurrentManifest(m.name) {
		d.Err = m.err
	} else if err := k.ownSlot.Load(); err != nil {
		d.Err = *err
	}
	return d
}
