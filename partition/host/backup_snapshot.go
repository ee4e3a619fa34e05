package host

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

const (
	// viewIdleTimeout is how long a view stays open without a reader.
	viewIdleTimeout = time.Minute
	// viewGracePeriod and minReadRate keep a slow reader from holding a view for days. In total, a view may be idle for
	// viewGracePeriod, plus one second for every minReadRate bytes read.
	viewGracePeriod = 10 * time.Minute
	minReadRate     = 16 << 10
	// maxViews limits the views that stay open between pages. At the limit, a new view evicts an arbitrary existing
	// view.
	maxViews = 32
)

var errNoView = fmt.Errorf("%w: the primary has changed, or the backup was idle for too long: read the partition again from the start",
	partition.ErrUnavailable)

// snapshots serves point-in-time reads of a partition, for backups. (Snapshots for replicas are in transfer.go.)
//
// A listing would not do, because its pages are from different moments. So the primary opens a view of its store, and
// sends the content page by page:
//
//	node with the client    "partition 7"                         ->  primary opens a view
//	                        <-  records up to K, "view 81 has more"
//	                        "partition 7, view 81, after K"       ->
//	                        <-  the last records                      and closes it
//
// A new primary does not know the view. Then the read fails, and the client must start the partition again.
type snapshots struct {
	executor *executor
	core     *lockedCore
	replicas *replicas
	ttlClock *ttlClock
	timeout  time.Duration // Config.Timeout
	pacer    *pacer
	lastTxn  atomic.Int64 // health.Instant of the last multi-key transaction step; 0 if none

	views viewRegistry[uint64, *openView] // views that are waiting for their next page request
}

// openView is the view of one snapshot. It is not in snapshots.views while a page is being read.
type openView struct {
	replicaView
	idleBudget time.Duration // how much longer, in total, its reader may leave it idle
}

// servePage waits for the pacer, and reads the next page into req.
func (ss *snapshots) servePage(caller rpc.Caller, routes *router.Routes, req *rpc.SnapshotPage) error {
	if err := routes.CheckPartitions(req.Partition); err != nil {
		return err
	}

	v := ss.take(req.View)
	ss.pacer.pacePage(caller, req.MaxBytes, ss.timeout, bulkWork)
	if req.View == 0 {
		var err error
		v, err = ss.open(caller, routes, req.Partition, req.Prefix)
		if err != nil {
			return err
		}
	}
	if v == nil {
		return errNoView
	}

	last, err := ss.read(v, req)
	if err != nil {
		return errors.Join(ss.replicas.failRead(req.Partition, v.slot, err), v.Close())
	}

	req.TxnAge = ss.txnAge()
	if last {
		req.View = 0
		return v.Close()
	}
	req.View, err = ss.put(v)
	return err
}

// open opens a view of a partition's keys with a prefix. The view may contain uncommitted writes, which a failover
// would undo, so open waits until they are committed.
func (ss *snapshots) open(caller rpc.Caller, routes *router.Routes, p partition.ID, prefix []byte) (*openView, error) {
	keys := keyRange{prefix, (&partition.Listing{Prefix: prefix}).End()}
	if err := ss.executor.awaitIntents(caller, routes, p, keys); err != nil {
		return nil, err
	}

	v := &openView{replicaView: ss.replicas.view(p), idleBudget: viewGracePeriod}
	v.from, v.to = keys.from, keys.to

	pending, err := ss.core.pending(routes, p, keyRange{}, ss.core.clock())
	if err == nil {
		err = ss.awaitCommits(caller, routes, p, pending)
	}
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// awaitCommits waits until the pending writes of some keys are committed.
func (ss *snapshots) awaitCommits(caller rpc.Caller, routes *router.Routes, p partition.ID, keys [][]byte) error {
	for _, key := range keys {
		res, err := ss.executor.readCommitted(caller, routes, p, key, 0)
		if err == nil {
			err = res.Close()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// recordSteps records the time if the steps belong to a multi-key transaction. Per-partition snapshots may contain only
// part of such a transaction.
func (ss *snapshots) recordSteps(steps []*txn.Step) {
	s := steps[0]
	if s.Kind == txn.Prepare || s.Kind == txn.Resolve || len(s.Receipt.Partitions) > 0 {
		ss.lastTxn.Store(int64(ss.core.clock()))
	}
}

// txnAge returns the time since the last multi-key transaction step. It returns partition.NoTxn if there was none.
func (ss *snapshots) txnAge() time.Duration {
	last := health.Instant(ss.lastTxn.Load())
	if last == 0 {
		return partition.NoTxn
	}
	return max(ss.core.clock().Sub(last), 1)
}

func (ss *snapshots) read(v *openView, req *rpc.SnapshotPage) (last bool, err error) {
	states, last, err := v.next(req.After, beginPage(req))
	if err != nil {
		return false, err
	}
	bytes, err := ss.fillPage(req, states, false)
	ss.pacer.charge(bytes, bulkWork)
	v.idleBudget += time.Duration(bytes) * time.Second / minReadRate
	return last, err
}

// beginPage resets a page, and returns a function that reports whether the next value fits. If even the first value
// does not fit, the function stores its size in req.NeededBytes.
func beginPage(req *rpc.SnapshotPage) (fits func(size, value int) bool) {
	req.NeededBytes = 0
	req.Items = nil
	return func(size, value int) bool {
		if size == 0 && value > req.MaxBytes {
			req.NeededBytes = value
			return false
		}
		return size+value <= req.MaxBytes
	}
}

// fillPage moves records into a page, and returns their size. An expired value counts as deleted, because a read of the
// key would delete it.
func (ss *snapshots) fillPage(req *rpc.SnapshotPage, states []partition.KeyState, withDeletes bool) (bytes int, err error) {
	for i := range states {
		s := &states[i]
		bytes += stateSize(s)
		req.After = s.Key

		res := partition.Result{Record: s.Record}
		err := ss.ttlClock.setTTL(&res)
		if s.Tombstone || errors.Is(err, replica.ErrExpired) {
			if withDeletes {
				req.Items = append(req.Items, partition.Listed{Key: s.Key, Record: partition.Record{Tombstone: true}})
			}
			continue
		}
		if err != nil {
			return 0, err
		}

		item := listedOf(s.Key, s.Record, res.TTL, -1)
		item.Record.Value = s.Value // already copied from the store
		req.Items = append(req.Items, item)
	}
	return bytes, nil
}

// take removes a view and returns it, or nil if there is no such view.
func (ss *snapshots) take(id uint64) *openView {
	v, idle, ok := ss.views.take(id)
	if !ok {
		return nil
	}
	v.idleBudget -= idle
	return v
}

// put adds a view, and returns its ID for take. The ID is never 0.
func (ss *snapshots) put(v *openView) (uint64, error) {
	id := rand.Uint64() | 1
	if !ss.views.add(id, v) {
		return 0, errors.Join(errNoView, v.Close())
	}
	isOther := func(other *openView, _ time.Duration) bool { return other != v }
	return id, closeViews(ss.views.evict(maxViews, isOther))
}

// closeIdle closes the views that have been idle for viewIdleTimeout, or have used up their idleBudget.
func (ss *snapshots) closeIdle() error {
	isAbandoned := func(v *openView, idle time.Duration) bool { return idle >= min(viewIdleTimeout, v.idleBudget) }
	return closeViews(ss.views.evict(0, isAbandoned))
}
