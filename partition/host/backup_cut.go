package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// This file implements the primary's side of a cut: a view of each partition, opened while transactions are paused so
// that no transaction is partly included. Package txn describes the protocol and why it is correct.

const (
	// maxPause limits how long a node stays reserved for a starting cut, and how long it pauses transactions, in case
	// the cut's coordinator has died. It is half of DefaultTimeout, so paused transactions do not fail. It also leaves
	// time to resolve an abandoned transaction's intents, which takes about 1.5 s.
	maxPause = 5 * time.Second
	// After a pause, a node rejects new cuts for cooldownFactor times the pause's duration, and for at least minCooldown.
	// However many cuts clients request, transactions can therefore run three quarters of the time, in periods long
	// enough to finish.
	cooldownFactor = 3
	minCooldown    = time.Second
	// drainInterval is how often a node that has paused transactions checks whether all intents are resolved.
	drainInterval = 2 * time.Millisecond

	// maxCuts limits the open cuts on a node. At the limit, a new cut evicts a cut that has been idle for
	// cutEvictableAfter, or is rejected if there is none.
	maxCuts           = 6
	cutEvictableAfter = time.Minute
	// reservedCuts of them are only for callers that may read all keys: one for the backup service, and one for a backup
	// by hand.
	reservedCuts = 2
	// cutIdleTimeout is how long a cut stays open without being read or renewed.
	cutIdleTimeout = 10 * time.Minute
	// cutSweepInterval is how often cuts are checked against maxPause, cutIdleTimeout and the free space.
	cutSweepInterval = 100 * time.Millisecond
)

// Reasons why a node no longer has a cut. In error messages they follow the node's name.
const (
	lostUnknown      = "does not have the snapshot, because the node has restarted or the backup has ended"
	lostIdle         = "has closed the snapshot, because the backup was idle for too long"
	lostForSpace     = "has closed the snapshot, because the node is low on space"
	lostToCorruption = "has found that its replica is corrupt: see dht status"
)

var (
	errCutStarting = fmt.Errorf("%w: another consistent backup is starting", partition.ErrUnavailable)
	errCutCooldown = fmt.Errorf("%w: the previous consistent backup paused transactions too recently", partition.ErrUnavailable)
	errTooManyCuts = fmt.Errorf("%w: too many consistent backups are running already, so one of them must end first", partition.ErrUnavailable)
	errCutNoSpace  = fmt.Errorf("%w: a consistent backup needs space to retain overwritten values, but only the reserves are free",
		partition.ErrNoSpace)
	errCutTooLate = fmt.Errorf("%w: the consistent backup could not start within %v", partition.ErrUnavailable, maxPause)
	errIntents    = fmt.Errorf("%w: an unfinished transaction still holds locks", partition.ErrUnavailable)
)

// cuts holds this node's views for consistent backups.
//
// On disk, an open view pins everything that is overwritten in the whole store, which can fill the disk during a long
// backup. The views are therefore closed before client writes would be rejected for lack of space.
type cuts struct {
	snapshots *snapshots
	core      *lockedCore
	replicas  *replicas
	hasSpace  func() bool // false when clients and urgent repairs need the free space
	logger    *slog.Logger

	// views holds the open cuts, which are added under mu. Invariant: the open cuts and the starting cut together
	// number at most maxCuts.
	views viewRegistry[txn.CutID, *cut]

	mu            sync.Mutex   // guards the fields below; taken before lockedCore.mu
	starting      *startingCut // nil if there is none
	cooldownUntil time.Time    // new cuts are rejected until this time
	dropped       []droppedCut // the last maxCuts cuts that this node has evicted
}

// startingCut is a cut that has reserved this node, but has not opened its views yet. A node has at most one.
type startingCut struct {
	id         txn.CutID
	routes     *router.Routes // the partitions must keep these terms until the views are open
	partitions []partition.ID
	since      time.Time      // start of the reservation; reset when the pause starts
	pauseEnd   health.Instant // when the pause times out; 0 before the pause
}

// cut holds this node's share of a consistent backup: one view of each partition for which it was the primary.
type cut struct {
	mu      viewLock                  // held for reading while a page is read
	views   map[partition.ID]*cutView // nil: closed
	cursors changeCursors
}

type droppedCut struct {
	id  txn.CutID
	why string
}

// step executes one of the coordinator's requests to open, renew or release a cut. After an error the coordinator
// releases the cut.
func (cs *cuts) step(caller rpc.Caller, routes *router.Routes, req *rpc.CutStep) error {
	switch req.Kind {
	case rpc.ReserveCut:
		return cs.reserve(routes, req)
	case rpc.PauseCut:
		return cs.pause(caller.Context, req.Cut)
	case rpc.OpenCut:
		return cs.openViews(caller, req.Cut)
	case rpc.LocateCut:
		return cs.locate(req)
	case rpc.RenewCut:
		cs.use(req.Cut)
		return nil
	}
	return cs.release(req.Cut)
}

func (cs *cuts) reserve(routes *router.Routes, req *rpc.CutStep) error {
	if err := routes.CheckPartitions(req.Partitions...); err != nil {
		return err
	}
	s := &startingCut{id: req.Cut, routes: routes, partitions: req.Partitions, since: time.Now()}
	if err := cs.checkDrained(s); err != nil && err != errIntents {
		return err
	}
	if !cs.hasSpace() {
		return errCutNoSpace
	}

	limit := maxCuts
	if req.Cut.Scope() == txn.SomeKeys {
		limit -= reservedCuts
	}
	cs.drop(lostIdle, limit-1, cutEvictableAfter)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	case cs.starting != nil:
		return errCutStarting
	case cs.views.len() >= limit:
		return errTooManyCuts
	case time.Now().Before(cs.cooldownUntil):
		return errCutCooldown
	}

	cs.starting = s
	return nil
}

// checkDrained returns nil if none of the cut's partitions has an intent, and this node still serves each partition in
// the reserved term with valid leases.
func (cs *cuts) checkDrained(s *startingCut) error {
	now := cs.core.clock()
	return cs.core.query(func(core *replica.Node) (result error) {
		for _, p := range s.partitions {
			oldest, err := core.OldestIntent(p, s.routes.Rows[p].Term, now)
			if err != nil {
				return err
			}
			if oldest != replica.NoIntent {
				result = errIntents
			}
		}
		return result
	})
}

// pause pauses transactions, and waits until the intents are gone.
func (cs *cuts) pause(ctx context.Context, id txn.CutID) error {
	cs.mu.Lock()
	s := cs.startingLocked(id)
	if s != nil && s.pauseEnd == 0 {
		s.since = time.Now()
		cs.core.do(func(core *replica.Node, now health.Instant) {
			s.pauseEnd = now.Add(maxPause)
			core.PauseTransactions(s.pauseEnd)
		})
	}
	cs.mu.Unlock()
	if s == nil {
		return errCutTooLate
	}

	for {
		err := cs.checkDrained(s)
		if err != errIntents || ctx.Err() != nil || !cs.isStarting(id) {
			return err
		}
		notify.Sleep(ctx, drainInterval)
	}
}

func (cs *cuts) isStarting(id txn.CutID) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.startingLocked(id) != nil
}

func (cs *cuts) startingLocked(id txn.CutID) *startingCut {
	if cs.starting == nil || cs.starting.id != id {
		return nil
	}
	return cs.starting
}

// resumeLocked ends the starting cut's reservation of this node. If transactions were paused, it resumes them and
// starts the cooldown.
func (cs *cuts) resumeLocked() {
	s := cs.starting
	if s.pauseEnd != 0 {
		cs.core.do(func(core *replica.Node, _ health.Instant) { core.PauseTransactions(0) })
		cs.cooldownUntil = time.Now().Add(max(cooldownFactor*min(time.Since(s.since), maxPause), minCooldown))
	}
	cs.starting = nil
}

// openViews opens the cut's views and resumes transactions. The views may contain uncommitted writes, which a failover
// would undo, so openViews then waits until those writes are committed.
func (cs *cuts) openViews(caller rpc.Caller, id txn.CutID) error {
	s, err := cs.openAndResume(id)
	if err != nil {
		return err
	}

	pending := make([][][]byte, len(s.partitions))
	now := cs.core.clock()
	// Collect the pending keys of all partitions first, so that they all commit during the first wait.
	for i, p := range s.partitions {
		pending[i], err = cs.core.pending(s.routes, p, keyRange{}, now)
		if err != nil {
			return err
		}
	}

	for i, p := range s.partitions {
		if err := cs.snapshots.awaitCommits(caller, s.routes, p, pending[i]); err != nil {
			return err
		}
	}
	return nil
}

func (cs *cuts) openAndResume(id txn.CutID) (*startingCut, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()

	s := cs.startingLocked(id)
	if s == nil {
		return nil, errCutTooLate
	}
	defer cs.resumeLocked()

	c := &cut{mu: newViewLock(), views: make(map[partition.ID]*cutView, len(s.partitions))}
	for _, p := range s.partitions {
		c.views[p] = cs.replicas.cutView(p)
	}

	err := cs.checkDrained(s)
	if err == nil && cs.core.clock() >= s.pauseEnd { // the pause has timed out by the core's own clock
		err = errCutTooLate
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}

	if !cs.views.add(id, c) {
		return nil, errors.Join(errCutTooLate, c.Close())
	}
	return s, nil
}

// use returns an open cut and resets its idle time. If the cut is not open, it returns nil and the reason.
func (cs *cuts) use(id txn.CutID) (c *cut, lost string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c, ok := cs.views.use(id)
	if ok {
		return c, ""
	}
	i := slices.IndexFunc(cs.dropped, func(d droppedCut) bool { return d.id == id })
	if i >= 0 {
		return nil, cs.dropped[i].why
	}
	return nil, lostUnknown
}

// servePage waits for the pacer, and reads the next page into req.
func (cs *cuts) servePage(caller rpc.Caller, req *rpc.CutPage) error {
	kind := bulkWork
	if req.Changes {
		kind = incrementWork
	}
	cs.snapshots.pacer.pacePage(caller, req.MaxBytes, cs.snapshots.timeout, kind)

	c, lost := cs.use(req.Cut)
	if c == nil {
		req.Lost = []byte(lost)
		return nil
	}

	c.mu.RLock()
	defer c.mu.RUnlock()
	view, ok := c.views[req.Partition]
	if !ok {
		req.Lost = []byte(lostUnknown)
		return nil
	}

	last, err := cs.read(c, view, req)
	if errors.Is(err, storage.ErrCorrupt) { // repairs do not affect an open view, so the backup needs a new cut
		cs.replicas.reportCorruption(req.Partition, view.slot, err)
		req.Lost = []byte(lostToCorruption)
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %v", partition.ErrUnavailable, err)
	}

	req.View = uint64(req.Cut)
	if last {
		req.View = 0
	}
	return nil
}

func (cs *cuts) read(c *cut, view *cutView, req *rpc.CutPage) (last bool, err error) {
	if req.Changes {
		return cs.readChanges(c, view, req)
	}
	whole := &openView{replicaView: view.replicaView}
	whole.from = req.Prefix
	whole.to = (&partition.Listing{Prefix: req.Prefix}).End()
	return cs.snapshots.read(whole, &req.SnapshotPage)
}

func (cs *cuts) release(id txn.CutID) error {
	cs.mu.Lock()
	if cs.startingLocked(id) != nil {
		cs.resumeLocked()
	}
	c, _, ok := cs.views.take(id)
	cs.mu.Unlock()
	if !ok {
		return nil
	}
	return c.Close()
}

// sweep ends a timed-out pause and closes idle cuts. If space is low, it closes all cuts.
func (cs *cuts) sweep(context.Context) {
	cs.mu.Lock()
	if cs.starting != nil && time.Since(cs.starting.since) >= maxPause {
		cs.resumeLocked()
	}
	cs.mu.Unlock()
	if cs.views.len() > 0 && !cs.hasSpace() {
		cs.drop(lostForSpace, 0, 0)
	}
	cs.drop(lostIdle, 0, cutIdleTimeout)
}

// drop closes cuts that have been idle for at least minIdle, as long as the number of open cuts exceeds keep. It
// records the reason for later requests.
func (cs *cuts) drop(why string, keep int, minIdle time.Duration) {
	cs.mu.Lock()
	evicted := cs.views.evict(keep, func(_ *cut, idle time.Duration) bool { return idle >= minIdle })
	for id := range evicted {
		cs.dropped = append(cs.dropped, droppedCut{id, why})
		if len(cs.dropped) > maxCuts {
			cs.dropped = cs.dropped[1:]
		}
	}
	cs.mu.Unlock()

	for _, c := range evicted {
		cs.logger.Warn("a consistent backup has lost its snapshot: this node " + why)
		if err := c.Close(); err != nil {
			cs.logger.Error("cannot close a snapshot of the store", "error", err)
		}
	}
}

// Close waits for running page reads, and closes the cut's views.
func (c *cut) Close() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, view := range c.views {
		err = errors.Join(err, view.Close())
	}
	c.views = nil
	return err
}
