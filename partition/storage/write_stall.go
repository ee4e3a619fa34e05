package storage

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// writeStall tracks whether Pebble holds commits back, because its flushes or compactions are behind the writes.
type writeStall struct {
	begun      atomic.Pointer[stallBegin] // nil: commits do not wait
	operations atomic.Uint64              // changes of the disk that have finished
}

type stallBegin struct {
	at     time.Time
	reason string
}

// longStall is the length from which on a write stall is logged.
const longStall = time.Second

func (f *failure) stallBegins(info pebble.WriteStallBeginInfo) {
	f.stall.begun.Store(&stallBegin{time.Now(), info.Reason})
}

func (f *failure) stallEnds() {
	if b := f.stall.begun.Swap(nil); b != nil && time.Since(b.at) >= longStall {
		f.log.Warn("writes have waited for compactions: this node takes more writes than its disk and processors keep up with",
			"took", time.Since(b.at).Round(time.Millisecond), "reason", b.reason)
	}
}

// StallProgress is 0 unless commits wait for flushes or compactions. Then it rises for as long as the disk works,
// which tells a write stall from a disk that hangs. It never waits.
func (s *Store) StallProgress() uint64 {
	if s.failure.stall.begun.Load() == nil {
		return 0
	}
	return s.failure.stall.operations.Load()
}

// CompactionDebt says how far compactions are behind the writes, from 0 to 1. At 1, commits stall.
func (s *Store) CompactionDebt() float64 {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk {
		return 0
	}
	return min(float64(d.db.Metrics().Levels[0].Sublevels)/l0Limit, 1)
}
