package host

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

// indexer decides whether the store has a key index (storage/index.go), and paces its build and its sweeps.
//
// Listings are right without the index, only slower. So it gives way to data: it is created only if it fits, and dropped
// when space runs short. That must not wait for the pacer, so deciding and working have a goroutine each.
type indexer struct {
	store      *storage.Store
	generation storage.Generation
	replicas   *replicas
	routes     func() *router.Routes
	room       func() int64  // Config.IndexRoom
	stepDelay  time.Duration // Config.IndexStepDelay
	pacer      *pacer
	logger     *slog.Logger

	woken     chan struct{} // the index needs a build or a sweep
	grown     chan struct{} // the store has taken indexCheckBytes more
	lacksRoom atomic.Bool

	uncheckedBytes int // only noteStored uses it

	// Only decide uses these fields.
	notBefore time.Time     // of the next attempt to create the index
	backoff   time.Duration // after the last drop
}

const (
	// indexInterval is how often decide runs. It also runs after each indexCheckBytes that are stored, because an import
	// can use up the reserves of a small node within one interval.
	indexInterval, indexCheckBytes = 200 * time.Millisecond, 256 << 10
	// indexStepBytes is what one step reads, and simulatedStepBytes the same with Config.IndexStepDelay.
	indexStepBytes, simulatedStepBytes = 512 << 10, 512
	// indexRetryDelay follows an error, and an estimate that does not fit. After each drop it doubles, up to
	// maxIndexBackoff, because free space swings with compactions and a build reads all data.
	indexRetryDelay, maxIndexBackoff = 10 * time.Second, time.Hour
	// A sweep reads the whole index, and a rebalance drops one replica after the other. So a sweep is followed by a rest of
	// sweepRestFactor times its duration, up to maxSweepRest.
	sweepRestFactor, maxSweepRest = 10, 10 * time.Minute
)

func (ix *indexer) state() storage.IndexState {
	m := ix.routes().Map
	switch {
	case ix.store.HasIndex(ix.generation):
		return storage.IndexReady
	case m == nil || m.Level < partition.IndexLevel:
		return storage.IndexWaiting
	case ix.lacksRoom.Load():
		return storage.IndexNoRoom
	}
	return storage.IndexBuilding
}

// noteStored is called by the committer after each batch.
func (ix *indexer) noteStored(bytes int) {
	ix.uncheckedBytes += bytes
	if ix.uncheckedBytes >= indexCheckBytes {
		ix.uncheckedBytes = 0
		wake(ix.grown)
	}
}

// supervise calls decide until ctx is done.
func (ix *indexer) supervise(ctx context.Context) {
	ticker := time.NewTicker(indexInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ix.grown:
		case <-ctx.Done():
			return
		}
		ix.decide(ctx)
	}
}

// decide creates or drops the index, and wakes run if there is work.
func (ix *indexer) decide(ctx context.Context) {
	routes := ix.routes()
	if !routes.Up { // the map may be an old one from Raft's log
		return
	}

	var err error
	index := ix.store.Index()
	switch {
	case routes.Level < partition.IndexLevel, index.Exists && index.Generation != ix.generation:
		err = ix.store.DropIndex(ctx) // it is left over from a former cluster
	case !index.Exists:
		err = ix.createIfItFits()
	case index.IsDamaged:
		ix.logger.Error("the key index is damaged: it is built again, and listings are slower until then")
		err = ix.drop(ctx)
	case ix.room() < 0:
		ix.lacksRoom.Store(true)
		ix.logger.Warn("no room for the key index: it is dropped, and listings are slower until this node has more space",
			"bytes", ix.store.IndexBytes())
		err = ix.drop(ctx)
	}
	if err != nil && ctx.Err() == nil {
		ix.logger.Warn("cannot create the key index, or free its space: trying again", "error", err)
	}

	if ix.store.Index().NeedsUpkeep() {
		wake(ix.woken)
	}
}

func (ix *indexer) createIfItFits() error {
	if time.Now().Before(ix.notBefore) {
		return nil
	}
	ix.notBefore = time.Now().Add(indexRetryDelay)

	needed, err := ix.store.EstimateIndex(ix.generation)
	if err != nil {
		return err
	}

	missing := needed - ix.room()
	lackedRoom := ix.lacksRoom.Swap(missing > 0)
	if missing > 0 {
		if !lackedRoom {
			ix.logger.Warn("no room for the key index: it is postponed, and listings are slower until this node has more space",
				"missing_bytes", missing)
		}
		return nil
	}

	return ix.store.CreateIndex(ix.generation)
}

func (ix *indexer) drop(ctx context.Context) error {
	ix.backoff = min(max(2*ix.backoff, indexRetryDelay), maxIndexBackoff)
	ix.notBefore = time.Now().Add(ix.backoff)
	return ix.store.DropIndex(ctx)
}

// run builds and sweeps the index until ctx is done.
func (ix *indexer) run(ctx context.Context) {
	isFailing := false
	for {
		select {
		case <-ix.woken:
		case <-ctx.Done():
			return
		}

		start := time.Now()
		isSweep := ix.store.Index().IsBuilt
		err := ix.runPass(ctx, isSweep)
		if err != nil {
			if !isFailing {
				ix.logger.Warn("cannot build or sweep the key index: trying again", "error", err)
			}
			notify.Sleep(ctx, indexRetryDelay)
		} else if isSweep {
			notify.Sleep(ctx, min(sweepRestFactor*time.Since(start), maxSweepRest))
		}
		isFailing = err != nil
	}
}

// runPass runs the rest of the build, or one sweep. A build of a single step is not worth a line in the log.
func (ix *indexer) runPass(ctx context.Context, isSweep bool) error {
	start := time.Now()
	more, err := ix.step()
	isLogged := more && !isSweep
	if isLogged {
		ix.logger.Info("building the key index: listings are slower until it is ready")
	}

	for more && ix.awaitTurn(ctx) {
		more, err = ix.step()
	}

	if isLogged && ix.store.HasIndex(ix.generation) {
		ix.logger.Info("the key index is ready", "took", time.Since(start).Round(time.Millisecond))
	}
	return err
}

// awaitTurn waits for the pacer, and for compactions that are behind. It returns false if ctx is done.
func (ix *indexer) awaitTurn(ctx context.Context) bool {
	notify.Sleep(ctx, ix.stepDelay)
	ix.pacer.wait(ctx, bulkWork)
	if ix.store.CompactionDebt() >= maxToleratedDebt {
		notify.Sleep(ctx, debtPollInterval) // only once: clients alone may keep the debt high for ever
	}
	return ctx.Err() == nil
}

func (ix *indexer) step() (more bool, err error) {
	maxBytes := indexStepBytes
	if ix.stepDelay != 0 {
		maxBytes = simulatedStepBytes
	}

	read, more, at, err := ix.store.AdvanceIndex(maxBytes)
	ix.pacer.charge(read, bulkWork)
	if errors.Is(err, storage.ErrCorrupt) {
		for p := range ix.replicas.states {
			ix.replicas.reportDamage(partition.ID(p), at, err) // which ignores the partitions in other slots
		}
	}
	return more, err
}
