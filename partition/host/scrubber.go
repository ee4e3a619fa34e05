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
	// scrubDelay lets a node catch up after its start. It scrubs then, since files may have suffered while it was down.
	scrubDelay = 10 * time.Second
	// scrubRate, in bytes a second, reads 100 GB in seven hours, with a thirtieth of a small cloud disk's throughput.
	scrubRate = 4 << 20
	// scrubRest follows a pass, and scrubRetryDelay one that could not check every file.
	scrubRest, scrubRetryDelay = 24 * time.Hour, time.Hour
)

// scrubber reads all that the node has on its disk, to find damage while other replicas are still whole. Nothing else
// ever reads a follower's cold data.
type scrubber struct {
	store      *storage.Store
	verifyRaft func() error // Config.VerifyRaft
	pacer      *pacer
	logger     *slog.Logger

	endedAt      atomic.Pointer[time.Time] // of the last pass; nil if none has ended
	raftDamage   atomic.Pointer[error]     // nil unless the last pass has found some
	raftFindings atomic.Uint64             // passes that have found some
}

// run scrubs until ctx is done.
func (s *scrubber) run(ctx context.Context) {
	if s.store.InMemory() {
		return
	}
	if at := s.store.ScrubbedAt(); !at.IsZero() {
		s.endedAt.Store(&at)
	}

	notify.Sleep(ctx, scrubDelay)
	for ctx.Err() == nil {
		rest := scrubRest
		if err := s.runPass(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("the scrub could not check all files: trying again later", "error", err.Error())
			rest = scrubRetryDelay
		}
		notify.Sleep(ctx, rest)
	}
}

// runPass gives way to work that the pacer throttles, but is not charged there. The pacer learns the clients' usual
// latency only while it has next to no work, and a pass takes hours.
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

// scrubRaft reports only an error that lasts. In bbolt's memory mapping, a failed read looks like any other damage.
func (s *scrubber) scrubRaft(ctx context.Context) {
	for start := time.Now(); ctx.Err() == nil; notify.Sleep(ctx, time.Second) {
		err := s.verifyRaft()
		if err == nil {
			s.raftDamage.Store(nil)
			return
		}

		if time.Since(start) >= storage.ScrubPatience {
			s.logger.Error("Raft's file is damaged: check the disk", "error", err)
			s.raftDamage.Store(&err)
			s.raftFindings.Add(1)
			return
		}
	}
}
