package storage

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// writeStall tracks whether Pebble is blocking commits because its flushes or compactions have fallen behind.
type writeStall struct {
	current atomic.Pointer[stallInfo] // nil if there is no stall
	diskOps atomic.Uint64             // completed writes, fsyncs and other changes of the disk
}

type stallInfo struct {
	start  time.Time
	reason string
}

const stallLogThreshold = time.Second

func (f *failure) onWriteStallBegin(info pebble.WriteStallBeginInfo) {
	f.stall.current.Store(&stallInfo{time.Now(), info.Reason})
}

func (f *failure) onWriteStallEnd() {
	if b := f.stall.current.Swap(nil); b != nil && time.Since(b.start) >= stallLogThreshold {
		f.log.Warn("writes stalled while waiting for compactions: this node receives more writes than its disk and CPU can handle",
			"took", time.Since(b.start).Round(time.Millisecond), "reason", b.reason)
	}
}

// StallProgress returns 0 unless Pebble is stalling writes. During a stall, the result increases as long as the disk
// makes progress, which distinguishes a stall from a hung disk. It also returns 0 while corruption blocks L0
// compactions. It never blocks.
func (s *Store) StallProgress() uint64 {
	if s.failure.stall.current.Load() == nil || s.failure.damage.blocksL0.Load() {
		return 0
	}
	return s.failure.stall.diskOps.Load()
}

// CompactionDebt says how far compactions are behind the writes, from 0 to 1. At 1, commits stall.
func (s *Store) CompactionDebt() float64 {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk {
		return 0
	}
	return min(float64(d.db.Metrics().Levels[0].Sublevels)/l0StopWritesThreshold, 1)
}
