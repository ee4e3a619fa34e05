package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// Dropping a replica writes a range delete, and a compaction still has to read the deleted data. A bad block would
// therefore stay forever and fail every compaction of its sstable. Pebble's Excise removes a key range from all
// sstables without reading the range, but it has two hazards:
//
//   - Excise also removes the range from open views. Reads of an excised slot must therefore fail, or a truncated
//     backup or transfer would look complete.
//   - Excise seeks to both ends of the range in each sstable. If a seek fails, Pebble 2.1.7 concludes that the sstable
//     has no keys on that side, and drops them. Therefore neither end may lie within known corruption, and any other
//     read error during an excise fails the store before the manifest can change.

// excisions records the slot ranges that Pebble's Excise removed, so that reading them fails instead of returning no
// keys.
type excisions struct {
	isRunning atomic.Bool
	slots     atomic.Pointer[[]SlotRange] // excised since Open; nil if there are none
}

var errExcised = fmt.Errorf("%w: the replica has been replaced meanwhile", ErrCorrupt)

// checkAfterRead returns an error if Pebble's Excise, which also affects open views, may have hidden keys from a read
// of slot s. Call it once the read's set of sstables is fixed, that is, after Get or NewIter has returned.
func (f *failure) checkAfterRead(s Slot) error {
	excised := f.excisions.slots.Load()
	if excised == nil {
		return nil
	}
	if slices.ContainsFunc(*excised, func(r SlotRange) bool { return r.Contains(s) }) {
		return errExcised
	}
	return f.err()
}

// abortExcise is called after a read error, and fails the store if Pebble's Excise is running. The read may have been
// one of Excise's seeks, and a failed seek makes Pebble drop intact keys.
func (f *failure) abortExcise(cause error) {
	if f.excisions.isRunning.Load() {
		f.fail(cause)
	}
}

// Repair excises corrupt data from slots that are no longer in use, and returns the corrupt slot ranges that are still
// in use. The caller should replace the replicas in those ranges. If the key index is affected, Repair marks it
// corrupt. Call Repair about once a second; it does nothing unless corruption has been found.
func (s *Store) Repair(ctx context.Context) (damaged []SlotRange, err error) {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk || len(s.failure.damage.cloneTables()) == 0 {
		return nil, nil
	}

	d.repairMu.Lock()
	defer d.repairMu.Unlock()
	ranges, err := d.corruptSlots(ctx)
	if err != nil || len(ranges) == 0 {
		return nil, err
	}
	inUse, err := s.slotsInUse()
	if err != nil {
		return ranges, err
	}

	for _, r := range ranges {
		if x := s.index.Load(); x != nil && r.Contains(x.slot) {
			x.isCorrupt.Store(true)
		}
		if slices.ContainsFunc(inUse, r.Contains) {
			damaged = append(damaged, r)
		} else if err := d.excise(r); err != nil {
			return ranges, fmt.Errorf("cannot remove the storage slots %d to %d: %w", r.First, r.Last, err)
		}
	}
	return damaged, nil
}

// corruptSlots examines the suspect sstables, and returns all corrupt slots as disjoint ranges.
func (d *diskEngine) corruptSlots(ctx context.Context) ([]SlotRange, error) {
	known := &d.failure.damage
	for path, t := range known.cloneTables() {
		if !t.isSuspect {
			continue
		}
		if err := d.examine(ctx, path); err != nil {
			return nil, fmt.Errorf("cannot examine %s: %w", path, err)
		}
	}

	// List the live files only after examining them. A file that a compaction has just deleted looks corrupt to
	// examine, and must be filtered out here.
	tables := known.cloneTables()
	files, err := d.tableFiles()
	if err != nil {
		return nil, err
	}

	var ranges []SlotRange
	var inOwnSlot *error
	for path, t := range tables {
		file, isInUse := files[path]
		if !isInUse {
			known.forget(path)
		}
		if t.extent == nil || !slices.ContainsFunc(file.tables, t.extent.slots.overlaps) {
			continue
		}

		ranges = append(ranges, t.extent.slots)
		if t.extent.slots.Contains(nodeSlot) {
			inOwnSlot = new(corruptStoreError("%s holds this node's own metadata, which cannot be repaired from other nodes", path))
		}
	}

	ranges = mergeOverlapping(ranges)
	known.slots.Store(&ranges)
	known.ownSlot.Store(inOwnSlot)
	return ranges, d.failure.err()
}

// examine locates and records the corruption in an sstable, unless the file is obsolete.
func (d *diskEngine) examine(ctx context.Context, path string) error {
	files, err := d.tableFiles()
	file, isInUse := files[path]
	if !isInUse {
		return err
	}

	found, err := d.locateCorruption(ctx, file)
	if err == nil {
		d.failure.damage.setExtent(path, found)
	}
	return err
}

func mergeOverlapping(ranges []SlotRange) (merged []SlotRange) {
	slices.SortFunc(ranges, func(a, b SlotRange) int { return cmp.Compare(a.First, b.First) })
	for _, r := range ranges {
		if last := len(merged) - 1; last >= 0 && merged[last].overlaps(r) {
			merged[last] = merged[last].union(r)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// slotsInUse returns the slots of the node, the key index and the replicas of all generations. Any other slot that an
// sstable spans will never be used again.
func (s *Store) slotsInUse() ([]Slot, error) {
	s.catalogMu.Lock()
	defer s.catalogMu.Unlock()
	s.indexMu.Lock() // a drop of the index must be in the WAL before its slot counts as free
	defer s.indexMu.Unlock()

	slots := []Slot{nodeSlot}
	if x := s.index.Load(); x != nil {
		slots = append(slots, x.slot)
	}
	replicas, err := s.scanCatalog(appendPrefix(nil, nodeSlot, kindCatalog), appendPrefix(nil, nodeSlot, kindCatalog+1))
	for _, r := range replicas {
		slots = append(slots, r.Slot)
	}
	return slots, err
}

// excise removes a range of unused slots from all sstables.
func (d *diskEngine) excise(r SlotRange) error {
	f := d.failure
	excised := []SlotRange{r}
	if before := f.excisions.slots.Load(); before != nil {
		excised = mergeOverlapping(append(excised, *before...))
	}
	f.excisions.slots.Store(&excised)

	// The range deletes that dropped the replicas overlap these slots, so Excise flushes them first. A crash therefore
	// cannot keep the excise but undo the drops. The context must not be cancelable, because cancellation would make
	// Excise's seeks fail.
	f.excisions.isRunning.Store(true)
	err := d.db.Excise(context.Background(), pebble.KeyRange{Start: appendPrefix(nil, r.First, 0), End: appendPrefix(nil, r.Last+1, 0)})
	f.excisions.isRunning.Store(false)
	if err := cmp.Or(f.err(), err); err != nil {
		return err
	}

	d.tablesChanged.Add(1)
	f.damage.blocksL0.Store(false)
	f.log.Info("the corrupt part of the store has been removed")
	return nil
}
