package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// To drop a replica is a range delete, and a compaction has to read what that deletes. So a bad block would stay for ever,
// and fail each compaction of its table. Pebble's Excise removes a range from all tables without reading it. It has two
// hazards:
//
//   - It also empties open views. So reads of an excised slot fail, lest a backup or a transfer look complete.
//   - It seeks to both ends of the range in each table. If that read fails, Pebble 2.1.7 concludes that the table has no
//     keys on that side, and drops them. So no end may lie within known damage, and any other failed read during an
//     excise fails the store, before the manifest can change.

// excisions is what reads must know of excises.
type excisions struct {
	isRunning atomic.Bool
	slots     atomic.Pointer[[]SlotRange] // since Open; nil if there are none
}

var errExcised = fmt.Errorf("%w: the replica has been replaced meanwhile", ErrCorrupt)

// checkAfterRead returns an error if an excise may have hidden keys from a read of a slot. The read must have
// chosen its tables by now.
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

// abortExcise fails the store if an excise is running, because the failed read may be one of its own.
func (f *failure) abortExcise(cause error) {
	if f.excisions.isRunning.Load() {
		f.fail(cause)
	}
}

// Repair removes the damage that is in no replica any more, and returns the slots that still have some. The caller
// should replace their replicas. If the key index is among them, it counts as damaged from now on. Call it every second
// or so: without damage it does nothing.
func (s *Store) Repair(ctx context.Context) (damaged []SlotRange, err error) {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk || len(s.failure.damage.cloneTables()) == 0 {
		return nil, nil
	}

	d.repairMu.Lock()
	defer d.repairMu.Unlock()
	ranges, err := d.damagedSlots(ctx)
	if err != nil || len(ranges) == 0 {
		return nil, err
	}
	inUse, err := s.slotsInUse()
	if err != nil {
		return ranges, err
	}

	for _, r := range ranges {
		if x := s.index.Load(); x != nil && r.Contains(x.slot) {
			x.isDamaged.Store(true)
		}
		if slices.ContainsFunc(inUse, r.Contains) {
			damaged = append(damaged, r)
		} else if err := d.excise(r); err != nil {
			return ranges, fmt.Errorf("cut out slots %d to %d: %w", r.First, r.Last, err)
		}
	}
	return damaged, nil
}

// damagedSlots examines the suspect tables, and returns the slots of all damage, in ranges that do not overlap.
func (d *diskEngine) damagedSlots(ctx context.Context) ([]SlotRange, error) {
	known := &d.failure.damage
	for path, t := range known.cloneTables() {
		if !t.isSuspect {
			continue
		}
		if err := d.examine(ctx, path); err != nil {
			return nil, fmt.Errorf("examine %s: %w", path, err)
		}
	}

	// The files are listed after the examination, to which one that a compaction has just deleted looks damaged.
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
			inOwnSlot = new(corruptStoreError("%s has records of which no other node has a copy", path))
		}
	}

	ranges = mergeOverlapping(ranges)
	known.slots.Store(&ranges)
	known.ownSlot.Store(inOwnSlot)
	return ranges, d.failure.err()
}

// examine records where a table is damaged, if it is still in use.
func (d *diskEngine) examine(ctx context.Context, path string) error {
	files, err := d.tableFiles()
	file, isInUse := files[path]
	if !isInUse {
		return err
	}

	found, err := d.locateDamage(ctx, file)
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

// slotsInUse returns the slots of the node, its key index, and the replicas of all generations. Any other slot that a
// table spans is free for good.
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

// excise removes free slots from all tables.
func (d *diskEngine) excise(r SlotRange) error {
	f := d.failure
	excised := []SlotRange{r}
	if before := f.excisions.slots.Load(); before != nil {
		excised = mergeOverlapping(append(excised, *before...))
	}
	f.excisions.slots.Store(&excised)

	// The drops are range deletes in these slots, so Excise flushes them first, and no crash can undo them alone. It gets
	// no context that could end, since that too would fail its reads.
	f.excisions.isRunning.Store(true)
	err := d.db.Excise(context.Background(), pebble.KeyRange{Start: appendPrefix(nil, r.First, 0), End: appendPrefix(nil, r.Last+1, 0)})
	f.excisions.isRunning.Store(false)
	if err := cmp.Or(f.err(), err); err != nil {
		return err
	}

	d.tablesChanged.Add(1)
	f.damage.blocksL0.Store(false)
	f.log.Info("the damaged part of the store has been removed")
	return nil
}
