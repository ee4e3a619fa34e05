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

// indexer creates and drops the store's key index (storage/index.go), and throttles building and sweeping it.
//
// Listings work without the index, only more slowly, so data has priority: the index is created only if it fits, and
// dropped when space runs short. A drop must not wait for the pacer, so decisions (supervise) and throttled work (run)
// use separate goroutines.
type indexer struct {
	store      *storage.Store
	generation storage.Generation
	replicas   *replicas
	routes     func() *router.Routes
	spareBytes func() int64  // bytes by which the index may grow; if negative, the index must be dropped
	stepDelay  time.Duration // pause between steps; 0 outside simulations
	pacer      *pacer
	logger     *slog.Logger

	woken      chan struct{} // signalled when the index needs a build or a sweep
	grown      chan struct{} // signalled after every indexCheckBytes stored
	lacksSpace atomic.Bool

	uncheckedBytes int // bytes stored since grown was signalled; only noteStored uses it

	// Only decide uses these fields.
	notBefore time.Time     // earliest time for the next attempt to create the index
	backoff   time.Duration // delay that followed the last drop
}

const (
	// indexInterval is how often decide runs. It also runs after each indexCheckBytes that are stored, because an import
	// can use up the reserves of a small node within one interval.
	indexInterval, indexCheckBytes = 200 * time.Millisecond, 256 << 10
	// indexStepBytes is the read budget of one build or sweep step. simulatedStepBytes replaces it if
	// Config.IndexStepDelay is set.
	indexStepBytes, simulatedStepBytes = 512 << 10, 512
	// indexRetryDelay is the delay after an error, or after estimating that the index would not fit. After each drop of
	// the index, the delay before rebuilding doubles, up to maxIndexBackoff, because free space fluctuates with
	// compactions and every build reads all data.
	indexRetryDelay, maxIndexBackoff = 10 * time.Second, time.Hour
	// After a sweep, the indexer pauses for sweepPauseFactor times the sweep's duration, up to maxSweepPause. Each sweep
	// reads the whole index, and a rebalance that drops replicas one by one would otherwise cause continuous sweeps.
	sweepPauseFactor, maxSweepPause = 10, 10 * time.Minute
)

func (ix *indexer) state() storage.IndexState {
	m := ix.routes().Map
	switch {
	case ix.store.HasIndex(ix.generation):
		return storage.IndexReady
	case m == nil:
		return storage.IndexWaiting
	case ix.lacksSpace.Load():
		return storage.IndexNoRoom
	}
	return storage.IndexBuilding
}

// noteStored counts the bytes of a committed batch, and triggers a free space check after every indexCheckBytes. Only
// the committer's goroutine may call it.
func (ix *indexer) noteStored(bytes int) {
	ix.uncheckedBytes += bytes
	if ix.uncheckedBytes >= indexCheckBytes {
		ix.uncheckedBytes = 0
		wake(ix.grown)
	}
}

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
	case index.Exists && index.Generation != ix.generation:
		err = ix.store.DropIndex(ctx) // any index is left over from a former cluster
	case !index.Exists:
		err = ix.createIfItFits()
	case index.IsCorrupt:
		ix.logger.Error("the key index is corrupt: rebuilding it; listings are slower until it is ready")
		err = ix.drop(ctx)
	case ix.spareBytes() < 0:
		ix.lacksSpace.Store(true)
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

	missing := needed - ix.spareBytes()
	lackedSpace := ix.lacksSpace.Swap(missing > 0)
	if missing > 0 {
		if !lackedSpace {
			ix.logger.Warn("no room for the key index: building it is postponed, and listings are slower until this node has more space",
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
			notify.Sleep(ctx, min(sweepPauseFactor*time.Since(start), maxSweepPause))
		}
		isFailing = err != nil
	}
}

// runPass finishes the build, or runs one sweep. It logs only builds that take more than one step.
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

// awaitTurn waits for the pacer, and a little longer if compactions are behind. It returns false if ctx is done.
func (ix *indexer) awaitTurn(ctx context.Context) bool {
	notify.Sleep(ctx, ix.stepDelay)
	ix.pacer.wait(ctx, bulkWork)
	if ix.store.CompactionDebt() >= maxToleratedDebt {
		notify.Sleep(ctx, debtPollInterval) // no loop, because client writes may keep the debt high indefinitely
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
			ix.replicas.reportCorruption(partition.ID(p), at, err) // does nothing unless p's replica is in the corrupt slot
		}
	}
	return more, err
}
