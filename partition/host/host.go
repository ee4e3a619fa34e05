package host

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
)

// Host runs one node's copies in one cluster. Its methods may be called from any goroutine.
//
// Host connects its parts, and passes them what comes from outside: maps, time, and what other nodes ask and
// send (serve.go). Each part owns its state.
type Host struct {
	*router.Router // for requests of clients; it calls Host.Execute, too
	*copies
	pacer    *pacer
	totals   totals
	degraded degradedNodes
	replies  *replyMemory

	// These answer for the partitions of which this node is the primary.
	primary  *primary
	awaits   *awaits
	listings *listings
	backups  *backups
	polls    *polls

	// These do the core's work.
	sender    *sender
	committer *committer
	changes   *queue[[]partition.Change]
	drops     *queue[[]replica.DroppedReplica]
	transfers *transfers
	arrivals  *arrivals
	rescuer   *rescuer

	loggedInvalid atomic.Pointer[time.Time] // when an invalid request was logged

	ctx    context.Context // ends when the Host ends: by Close, or because the store failed
	cancel context.CancelFunc
	wg     sync.WaitGroup
	fatal  sync.Once
}

// Open starts a Host for the copies that cfg.Store has in cfg.Generation. Until the map shows this node's
// present incarnation, the Host does not change the copies and serves nothing.
func Open(cfg Config) (*Host, error) {
	cfg = cfg.withDefaults()
	found, err := cfg.Store.Replicas(cfg.Generation)
	if err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	ahead, err := savedAhead(cfg.Store)
	if err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	h := &Host{pacer: newPacer(cfg.BackgroundRate), replies: &replyMemory{&cfg, semaphore.NewWeighted(cfg.ReplyBytes)}}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.Router = router.New(h.ctx, router.Config{
		Self: cfg.Self, Incarnation: cfg.Incarnation, Net: cfg.Net, Local: h, CloseStamp: h.closeStamp, WhyUnserved: cfg.WhyUnserved,
		Timeout: cfg.Timeout, TrustedWallClock: cfg.TrustedWallClock, Logger: cfg.Logger,
	})
	core := newLockedCore(&cfg, found, ahead, h.passOn)
	h.copies = &copies{cfg: &cfg, core: core, router: h.Router, time: &clusterTime{&cfg, core, ahead}, found: found}
	h.start()
	return h, nil
}

// start makes the other parts, and starts all goroutines.
func (h *Host) start() {
	expirer := &expirer{h.copies}
	sweeper := &sweeper{copies: h.copies}

	h.primary = &primary{h.copies, expirer, h.replies}
	h.awaits = &awaits{primary: h.primary}
	h.listings = &listings{h.primary, semaphore.NewWeighted(int64(max(runtime.GOMAXPROCS(0)/2, 1)))}
	h.backups = &backups{primary: h.primary, pacer: h.pacer, views: make(map[uint64]*openView)}
	h.polls = &polls{primary: h.primary, waiting: make(map[string][]*pollWaiter), lengths: make(map[int]int)}

	h.sender = &sender{h.core, h.cfg.Net, &h.totals, make(chan struct{}, 1)}
	h.committer = newCommitter(h.copies, h.fail)
	h.changes = newQueue[[]partition.Change]()
	h.drops = newQueue[[]replica.DroppedReplica]()
	h.transfers = &transfers{
		copies: h.copies, pacer: h.pacer, totals: &h.totals, open: make(map[uint64]*transfer),
		chunked: newQueue[replica.Job](), recovery: newQueue[replica.Job](),
	}
	h.arrivals = &arrivals{h.copies, h.cfg.Store.CompactionDebt, newQueue[arrivedChunk]()}
	h.rescuer = &rescuer{copies: h.copies, jobs: newQueue[replica.Job]()}

	for _, run := range []func(context.Context){
		h.sender.run, h.committer.run, h.proposeChanges, h.watchMap, h.pacer.run, h.rescuer.run, expirer.run,
		h.transfers.runChunked, h.transfers.runRecovery, h.transfers.runRecovery, h.arrivals.run,
		every(tickEvery, h.tick), every(forgetEvery, expirer.forgetEnds), every(sweepEvery, sweeper.sweep),
		every(scrubEvery, h.scrub), every(boundEvery, h.boundLogs), h.logOwnHealth, h.logDrops,
	} {
		h.wg.Go(func() { run(h.ctx) })
	}
}

// Close stops the Host and waits for its goroutines. Writes that were accepted and still wait end with
// partition.ErrUnknown, all other waiting operations with partition.ErrUnavailable. The caller closes Store
// afterwards, when Net is closed and every Get, Write and Keys has returned.
func (h *Host) Close() error {
	h.end("the node stops")
	h.wg.Wait()
	return h.backups.close()
}

// end makes the Host refuse all new input, and ends all operations that wait.
func (h *Host) end(reason string) {
	h.core.end(reason)
	h.cancel()
}

// fail ends the Host because the store cannot be trusted any more.
func (h *Host) fail(err error) {
	h.end(err.Error())
	h.fatal.Do(func() { h.cfg.Fatal(err) })
}

// tickEvery is how often the core learns the time.
const tickEvery = 100 * time.Millisecond

// tick tells all parts that time passes, and ends what has waited for too long.
func (h *Host) tick(context.Context) {
	h.core.do(func(core *replica.Node, now health.Instant) {
		h.totals.countTick(now)
		core.Tick(now)
		h.degraded.update(h.core.degradedLocked(now))
	})
	h.Tick()
	h.core.endWaits(func(w *waiter) bool {
		tried := time.Since(w.by.Start)
		return tried >= h.cfg.Timeout || w.by.Client.Err() != nil || h.cfg.WhyUnserved(w.in, tried) != nil
	})
	h.polls.endWatches()
	if err := h.backups.closeIdle(viewIdle); err != nil {
		h.cfg.Logger.Error("cannot close a view", "error", err)
	}
	if h.committer.hangs() {
		h.fail(errHangs)
	}
}

// Withdraw gives up this node's roles before it stops. Other copies become primary, and this node's copies
// leave the in-sync sets, so that no operation has to wait for this node. It returns when it can do no more,
// or with ctx's error. The Host still serves.
func (h *Host) Withdraw(ctx context.Context) error {
	h.core.do(func(core *replica.Node, now health.Instant) { core.Withdraw(now) })
	var pause router.Backoff
	for {
		done := false
		running := h.core.do(func(core *replica.Node, now health.Instant) { done = core.Withdrawn(now) })
		if done || !running {
			return nil
		}
		if !pause.Wait(ctx, nil) {
			return context.Cause(ctx)
		}
	}
}

// SetFull says whether the disk is nearly full. If it is, this node gives up the roles that others can take,
// and accepts no new values.
func (h *Host) SetFull(full bool) {
	h.core.do(func(core *replica.Node, now health.Instant) { core.SetFull(full, now) })
}

// TimeAhead returns by how many microseconds the cluster's time is ahead of this machine's time of day, as
// far as this node knows.
func (h *Host) TimeAhead() int64 { return h.time.ahead() }

// passOn gives the core's output to the parts that do the work. Nothing here waits. It is called under the
// core's lock, so the queues have the core's order.
func (h *Host) passOn(ready replica.Ready) {
	// These are beacons and grants. A late one costs a lease, and sender.run may be busy with large values.
	h.sender.send(ready.Control)
	for _, job := range ready.Jobs {
		if job.Kind == replica.JobRescue {
			h.rescuer.jobs.push(job)
		} else {
			h.transfers.add(job)
		}
	}
	if len(ready.Changes) > 0 {
		h.changes.push(ready.Changes)
	}
	if len(ready.Dropped) > 0 {
		h.drops.push(ready.Dropped)
	}
	if ready.Messages {
		wake(h.sender.woken)
	}
	if ready.Writes {
		wake(h.committer.woken)
	}
}
