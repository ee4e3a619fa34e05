package storage

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// damagePause is the least pause after background work has failed at a damaged table.
	damagePause = time.Second
	// grantInterval is how often a waiting compaction is looked for without a cause, as by Pebble's own scheduler.
	grantInterval = 100 * time.Millisecond
)

// compactionScheduler limits the concurrency of compactions as Pebble's own scheduler does, and also pauses them after
// one has failed at damage. Pebble would retry a compaction of level 0 at once, for ever. Its events cannot wait instead,
// because they hold the mutex that commits need.
//
// It is also the pebble.CompactionGrantHandle of all compactions.
type compactionScheduler struct {
	db      pebble.DBForCompaction
	woken   chan struct{}
	stop    context.CancelFunc
	granter sync.WaitGroup

	mu          sync.Mutex // guards the following; taken after Pebble's mutex
	isOpen      bool
	running     int
	pausedUntil time.Time
	unreported  []error // of compactions that have failed at damage, until onBackgroundError gets them
}

func newCompactionScheduler() *compactionScheduler {
	return &compactionScheduler{woken: make(chan struct{}, 1), stop: func() {}}
}

// pauseAfter pauses compactions because one has failed at damage. They waste at most half of the time.
func (s *compactionScheduler) pauseAfter(failed pebble.CompactionInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pausedUntil = time.Now().Add(max(damagePause, failed.TotalDuration))
	s.unreported = append(s.unreported, failed.Err)
}

// onBackgroundError pauses the only other work that reads tables, and that Pebble retries at once: the collection of
// their statistics. That reports its errors without the mutex.
func (s *compactionScheduler) onBackgroundError(err error) {
	if pebble.IsCorruptionError(err) && !s.takeUnreported(err) {
		time.Sleep(damagePause)
	}
}

func (s *compactionScheduler) takeUnreported(err error) (found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.unreported, func(failed error) bool { return errors.Is(err, failed) })
	if i >= 0 {
		s.unreported = slices.Delete(s.unreported, i, i+1)
	}
	return i >= 0
}

// Register is called by pebble.Open, before any compaction.
func (s *compactionScheduler) Register(_ int, db pebble.DBForCompaction) {
	ctx, stop := context.WithCancel(context.Background())
	s.db, s.stop, s.isOpen = db, stop, true
	s.granter.Go(func() { s.run(ctx) })
}

func (s *compactionScheduler) Unregister() {
	s.mu.Lock()
	s.isOpen = false
	s.mu.Unlock()

	s.stop()
	s.granter.Wait()
}

// TrySchedule grants a compaction if it may start now. If not, Pebble does not ask again, but waits for grant.
func (s *compactionScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isOpen || s.running >= s.db.GetAllowedWithoutPermission() || time.Now().Before(s.pausedUntil) {
		return false, nil
	}
	s.running++
	return true, s
}

func (s *compactionScheduler) run(ctx context.Context) {
	ticker := time.NewTicker(grantInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-s.woken:
		}

		for s.grant() {
		}
	}
}

// grant starts a waiting compaction, if there is one and it may start.
func (s *compactionScheduler) grant() (hasStarted bool) {
	if isWaiting, _ := s.db.GetWaitingCompaction(); !isWaiting {
		return false
	}
	if isGranted, _ := s.TrySchedule(); !isGranted {
		return false
	}
	if !s.db.Schedule(s) {
		s.Done()
		return false
	}
	return true
}

func (s *compactionScheduler) Done() {
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
	s.UpdateGetAllowedWithoutPermission()
}

func (s *compactionScheduler) UpdateGetAllowedWithoutPermission() {
	select {
	case s.woken <- struct{}{}:
	default: // there is a signal already
	}
}

func (*compactionScheduler) Started()                                          {}
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
