package host

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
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

// every returns a function that calls f until ctx ends, with a pause before each call.
func every(pause time.Duration, f func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		ticker := time.NewTicker(pause)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				f(ctx)
			case <-ctx.Done():
				return
			}
		}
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

// watchMap adopts every map that the cluster publishes.
func (h *Host) watchMap(ctx context.Context) {
	var seen partition.Version
	isNew := func(m *partition.Map) bool { return m.Version > seen }
	for m, err := h.cfg.Cluster.WaitFor(ctx, isNew); err == nil; m, err = h.cfg.Cluster.WaitFor(ctx, isNew) {
		seen = m.Version
		h.adoptMap()
	}
}

// adoptMap gives the cluster's map to the core, unless it has that one or a newer one, and then to the
// router. Operations use the map before anything else reacts to it.
func (h *Host) adoptMap() {
	m := h.cfg.Cluster.Map()
	if m == nil {
		return
	}
	h.core.do(func(core *replica.Node, now health.Instant) {
		old := h.Routes()
		if old.Map == nil {
			h.begin(len(m.Table))
			h.core.waiters.inPartition = make([]int64, len(m.Table))
		} else if m.Version <= old.Version {
			return
		}
		core.SetMap(m, now)
		h.core.watched.endOld(m)
		h.totals.countTakenOver(h.cfg.Self, old.Map, m)
		// A node that has left the map still routes operations. It is not a primary any more, but operations
		// that it accepted before may still be open.
		self, ok := m.Peer(h.cfg.Self)
		h.Adopt(m, old.Up || ok && self.Incarnation == h.cfg.Incarnation)
	})
}

// proposeChanges proposes the changes of the map that the core wants, one list of changes after the other. It
// tells the core when the outcome is known. If it cannot learn the outcome, it proposes the same changes
// again. That is safe, because a change counts only at the epoch that it names. So the second proposal does
// nothing if the first one was applied. When the outcome of the second is known, the outcome of the first is
// known, too.
func (h *Host) proposeChanges(ctx context.Context) {
	for changes := range h.changes.all(ctx) {
		var pause router.Backoff
		for err := h.cfg.Cluster.ChangeCopies(ctx, changes); err != nil; err = h.cfg.Cluster.ChangeCopies(ctx, changes) {
			if ctx.Err() != nil {
				return
			}
			h.cfg.Logger.Warn("cannot propose changes of in-sync sets: trying again", "partitions", len(changes), "error", err)
			pause.Wait(ctx, nil)
		}
		h.adoptMap()
		h.core.do(func(core *replica.Node, now health.Instant) { core.Resolved(now) })
	}
}

// closeStamp closes stamps in the map, and adopts the new map.
func (h *Host) closeStamp(ctx context.Context, s partition.Stamp) error {
	err := h.cfg.Cluster.CloseStamp(ctx, s)
	if err == nil {
		h.adoptMap()
	}
	return err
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

// DefaultTimeout is the value of Config.Timeout if none is given.
const DefaultTimeout = 10 * time.Second

// Net carries messages and requests to other nodes. Outside tests it is a *transport.Transport. Messages on
// one lane arrive in the order sent. The caller must not change a body after the call.
type Net interface {
	// Send sends a one-way message and never waits. False: the message is surely lost, because too many
	// others wait already. The protocol repeats what matters. The parts of the body arrive as one. The caller
	// must not change them any more.
	Send(to partition.NodeID, lane partition.Lane, body ...[]byte) bool
	router.Net
}

// Cluster is the map in this node's Raft log. Outside tests it is a *fsm.Raft.
type Cluster interface {
	// Map returns the latest map, nil if there is none yet.
	Map() *partition.Map
	// WaitFor returns the first map that is as wanted. It begins with the present one. It fails when ctx or
	// the Cluster has ended.
	WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error)
	// ChangeCopies proposes changes and returns nil when their outcome is known. Map then includes the
	// changes that were applied. The others will never be applied.
	ChangeCopies(ctx context.Context, changes []partition.Change) error
	// CloseStamp closes the stamps up to s in the map: see partition.Map.Stamp. Map then shows it.
	CloseStamp(ctx context.Context, s partition.Stamp) error
}

// Config of a Host. Self, Incarnation, Generation, Store, Net, Cluster and Fatal are required.
type Config struct {
	Self        partition.NodeID
	Incarnation partition.Incarnation
	Generation  storage.Generation // the copies in Store that this Host runs
	Store       *storage.Store
	Net         Net
	Cluster     Cluster

	// Keep says which copies stay in the store when the map has no place for them on this node any more. A
	// node that leaves keeps the copies of which it was primary. Nil: none stays. It is called from any
	// goroutine.
	Keep func(partition.ID) bool
	// Admits says whether a chunk of so many bytes may be stored in a partition's replica. A refused chunk is
	// dropped, like one that the network has lost. Nil: all may. It is called from any goroutine.
	Admits func(m *partition.Map, p partition.ID, bytes int) bool
	// Tombstones: while there are at most so many peers, every delete leaves a tombstone, and no tombstone is
	// removed. A node that has left a cluster, and stands alone, needs the tombstones when it joins that
	// cluster again.
	Tombstones int
	// WhyUnserved returns an error if no node can serve a partition until an operator does something, such as
	// start a node. tried is how long an operation was already tried. With an error the operation fails at
	// once and does not wait for Timeout. Nil: it may help to try again. It is called from any goroutine.
	WhyUnserved func(p partition.ID, tried time.Duration) error
	// Timeout limits every operation; its context may end it earlier. 0: DefaultTimeout.
	Timeout time.Duration
	// ReplyBytes is the memory for large values on their way to other nodes, and for large values that are
	// renewed. One value is always accepted, however large it is. 0: 64 MiB.
	ReplyBytes int64
	// BackgroundRate caps the bytes a second that this node reads for transfers and backups and takes in for
	// restores, all together. Transfers that writes wait for do not count. 0: no cap.
	BackgroundRate int

	// Fatal is called once, from a goroutine of the Host, when the store has failed or hangs. Nothing is
	// acknowledged after that. The process should end.
	Fatal func(error)
	// MonotonicClock reads a clock that goes on while the process is stopped or the machine sleeps. Nil:
	// CLOCK_BOOTTIME.
	MonotonicClock func() time.Duration
	// TrustedWallClock reads the machine's time of day. On two machines it may differ by minutes. Nil: time.Now.
	TrustedWallClock func() time.Time
	// RawWallClock reads the time of day as the machine says it, right or wrong. Each request reads it, so it must be
	// cheap. Nil: time.Now.
	RawWallClock func() time.Time
	Logger       *slog.Logger // nil: slog.Default()
}

func (c Config) withDefaults() Config {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	if c.ReplyBytes == 0 {
		c.ReplyBytes = 64 << 20
	}
	if c.WhyUnserved == nil {
		c.WhyUnserved = func(partition.ID, time.Duration) error { return nil }
	}
	if c.MonotonicClock == nil {
		c.MonotonicClock = BootTime
	}
	if c.TrustedWallClock == nil {
		c.TrustedWallClock = time.Now
	}
	if c.RawWallClock == nil {
		c.RawWallClock = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}
