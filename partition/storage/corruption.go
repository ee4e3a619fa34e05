package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// asCorruption reports whether an error of Pebble means that a file is damaged. what names the file, if it is
// known.
func asCorruption(err error) (cause error, corrupt bool) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details), true
	}
	return err, pebble.IsCorruptionError(err)
}

// SlotRange is all slots from First to Last.
type SlotRange struct{ First, Last Slot }

// DamagedSlots returns the slots that may have records in a table that was found damaged since the last call.
// A read has found the damage, or a compaction, of which no caller would hear otherwise. Verify tells which
// of the slots are damaged.
func (s *Store) DamagedSlots() []SlotRange {
	f := s.failure
	f.mu.Lock()
	defer f.mu.Unlock()
	slots := f.corruptSlots
	f.corruptSlots = nil
	return slots
}

// tableDamaged notes a damaged table. Pebble reports it again whenever it reads there. After a failure, as on
// a full disk, a table that was never written looks damaged.
func (f *failure) tableDamaged(info pebble.DataCorruptionInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.corruptTables[info.Path] || f.cause.Load() != nil {
		return
	}
	if f.corruptTables == nil {
		f.corruptTables = make(map[string]bool)
	}
	f.corruptTables[info.Path] = true
	r := SlotRange{Last: ^Slot(0)}
	if len(info.Bounds.Start) >= prefixLen && len(info.Bounds.End.Key) >= prefixLen {
		r = SlotRange{slotOf(info.Bounds.Start), slotOf(info.Bounds.End.Key)}
	}
	f.corruptSlots = append(f.corruptSlots, r)
	f.log.Error("a file of the store is damaged and cannot be compacted any more, so in the long run: "+remedy,
		"file", info.Path, "error", info.Details.Error()) // the error itself would log a stack
}

// Verify reads all of a copy, with its log. ErrCorrupt means that it is damaged.
func (r reader) Verify(s Slot) error {
	return r.scan(appendPrefix(nil, s, 0), appendPrefix(nil, s, kindEnd), func(k, v []byte) (bool, error) {
		var err error
		switch k[prefixLen-1] {
		case kindData:
			_, err = decodeData(v, maxValueBytes)
		case kindSegments:
			err = verifyChecksum(v, segmentHeaderLen)
		}
		if err != nil {
			err = readError(s, k, err)
		}
		return err == nil, err
	})
}
