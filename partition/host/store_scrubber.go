package host

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/partition/storage"
)

const (
	// scrubDelay is the delay before the first scrub, which lets a starting node catch up. Every start scrubs, because
	// files may have been corrupted while the node was down.
	scrubDelay = 10 * time.Second
	// scrubRate is the scrub's read rate in bytes a second. It covers 100 GB in seven hours, using a thirtieth of a
	// small cloud disk's throughput.
	scrubRate = 4 << 20
	// scrubInterval is the pause after a complete pass, and scrubRetryDelay the pause after a pass that could not check
	// every file.
	scrubInterval, scrubRetryDelay = 24 * time.Hour, time.Hour
)

// scrubber periodically verifies the node's files, to find corruption while the other replicas are still intact.
// Clients never read a follower's data, so they would not find it.
type scrubber struct {
	store      *storage.Store
	verifyRaft func() error
	pacer      *pacer
	logger     *slog.Logger

	endedAt          atomic.Pointer[time.Time] // when the last pass finished; nil if none has
	raftCorruption   atomic.Pointer[error]     // corruption that the last pass found in Raft's file, or nil
	raftCorruptCount atomic.Uint64             // number of passes that found Raft's file corrupt
}

func (s *scrubber) run(ctx context.Context) {
	if s.store.InMemory() {
		return
	}
	if at := s.store.ScrubbedAt(); !at.IsZero() {
		s.endedAt.Store(&at)
	}

	notify.Sleep(ctx, scrubDelay)
	for ctx.Err() == nil {
		rest := scrubInterval
		if err := s.runPass(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("the scrub could not check all files: trying again later", "error", err.Error())
			rest = scrubRetryDelay
		}
		notify.Sleep(ctx, rest)
	}
}

// runPass scrubs Raft's file and the store once. It yields to other background work, but is not charged to the pacer: a
// pass takes hours, and the pacer learns the baseline latency only while almost nothing is charged.
func (s *scrubber) runPass(ctx context.Context) error {
	s.scrubRaft(ctx)

	budget := leakyBucket{rate: scrubRate}
	err := s.store.Scrub(func(bytes int) error {
		budget.add(bytes, time.Now())
		notify.Sleep(ctx, time.Until(budget.paidAt))
		s.pacer.wait(ctx, bulkWork)
		return ctx.Err()
	})
	if err == nil {
		s.endedAt.Store(new(time.Now()))
	}
	return err
}

// scrubRaft verifies Raft's file, and reports an error only if it persists. bbolt reads through a memory mapping, where
// a transient read error is indistinguishable from corruption.
func (s *scrubber) scrubRaft(ctx context.Context) {
	for start := time.Now(); ctx.Err() == nil; notify.Sleep(ctx, time.Second) {
		err := s.verifyRaft()
		if err == nil {
			s.raftCorruption.Store(nil)
			return
		}

		if time.Since(start) >= storage.ScrubPatience {
			s.logger.Error("the Raft log (raft.db) is corrupt: check the disk", "error", err)
			s.raftCorruption.Store(&err)
			s.raftCorruptCount.Add(1)
			return
		}
	}
}
