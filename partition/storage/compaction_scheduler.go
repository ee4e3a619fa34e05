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
	// corruptionPause is the minimum pause after background work fails on a corrupt sstable.
	corruptionPause = time.Second
	// grantInterval is how often the scheduler polls for waiting compactions, as Pebble's own scheduler does.
	grantInterval = 100 * time.Millisecond
)

// compactionScheduler limits the concurrency of compactions like Pebble's own scheduler, and also pauses compactions
// after one fails on a corrupt sstable. Without the pause, Pebble would retry a failed L0 compaction in a tight loop.
// Sleeping in the compaction's event handlers is not possible, because they run under the mutex that commits need.
//
// The scheduler is also the pebble.CompactionGrantHandle of every compaction.
type compactionScheduler struct {
	db      pebble.DBForCompaction
	woken   chan struct{}
	stop    context.CancelFunc
	granter sync.WaitGroup

	mu             sync.Mutex // guards the following; taken after Pebble's mutex
	isOpen         bool
	running        int
	pausedUntil    time.Time
	unreportedErrs []error // corruption errors from compactions that onBackgroundError has not seen yet
}

func newCompactionScheduler() *compactionScheduler {
	return &compactionScheduler{woken: make(chan struct{}, 1), stop: func() {}}
}

// pauseAfter pauses compactions after one has failed on corruption. The pause lasts at least as long as the failed
// compaction did, so retries use at most half of the time.
func (s *compactionScheduler) pauseAfter(failed pebble.CompactionInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pausedUntil = time.Now().Add(max(corruptionPause, failed.TotalDuration))
	s.unreportedErrs = append(s.unreportedErrs, failed.Err)
}

// onBackgroundError sleeps after a corruption error that did not come from a compaction. Such an error comes from
// Pebble's collection of sstable statistics, which would also retry in a tight loop. Sleeping is safe here, because the
// collector reports errors without holding Pebble's mutex.
func (s *compactionScheduler) onBackgroundError(err error) {
	if pebble.IsCorruptionError(err) && !s.takeUnreported(err) {
		time.Sleep(corruptionPause)
	}
}

func (s *compactionScheduler) takeUnreported(err error) (found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.unreportedErrs, func(failed error) bool { return errors.Is(err, failed) })
	if i >= 0 {
		s.unreportedErrs = slices.Delete(s.unreportedErrs, i, i+1)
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

// TrySchedule reports whether a compaction may start now. Pebble does not retry after a rejection, so the grant method
// starts the compaction later.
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
	default:
	}
}

func (*compactionScheduler) Started()                                          {}
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
