package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// asCorruption reports whether a Pebble error means that a file is corrupt. cause names the file, if it is known.
func asCorruption(err error) (cause error, corrupt bool) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details), true
	}
	return err, pebble.IsCorruptionError(err)
}

// SlotRange is the slots from First to Last, inclusive.
type SlotRange struct{ First, Last Slot }

// DamagedSlots returns the slots that overlap the tables found corrupt since the last call. It is the only way to learn
// of corruption that a compaction has run into. Use Verify to find out which of the slots are affected. If the key index
// is among them, it counts as damaged from now on.
func (s *Store) DamagedSlots() []SlotRange {
	f := s.failure
	f.mu.Lock()
	defer f.mu.Unlock()

	slots := f.corruptSlots
	f.corruptSlots = nil
	x := s.index.Load()
	for _, r := range slots {
		if x != nil && r.First <= x.slot && x.slot <= r.Last {
			x.isDamaged.Store(true)
		}
	}
	return slots
}

// onTableCorruption records and logs a corrupt table once; Pebble reports it on every read. Reports after a failure are
// ignored, because a table whose writes were dropped, as on a full disk, looks corrupt too.
func (f *failure) onTableCorruption(info pebble.DataCorruptionInfo) {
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
		"file", info.Path, "error", info.Details.Error()) // the error value would log a stack trace
}

// Verify reads a whole replica, including its log, and returns ErrCorrupt if a checksum does not match.
func (r reader) Verify(s Slot) error {
	return r.scan(appendPrefix(nil, s, 0), appendPrefix(nil, s, kindEnd), func(k, v []byte) (bool, error) {
		var err error
		switch k[prefixLen-1] {
		case kindData, kindHidden:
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
