package host

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

const (
	// viewIdle is how long a view stays open without a reader. While it is open, the store cannot free the
	// space of values that are overwritten.
	viewIdle = time.Minute
	// A reader that is merely slow must not hold a view for days either. In all, it may keep the view waiting
	// for viewGrace, and for one more second for each minReadRate bytes that it has read.
	viewGrace   = 10 * time.Minute
	minReadRate = 16 << 10
	// maxViews is how many views a primary keeps open between two pieces. To open one more, it closes another
	// one.
	maxViews = 32
)

var errNoView = fmt.Errorf("%w: the primary has changed, or the backup has not read on for too long: begin the partition again",
	partition.ErrUnavailable)

// backups sends partitions for backups.
//
// A backup has each partition as it was at one moment. A listing cannot do that, because its pages are of
// different moments. So the primary opens a view of its store, and sends the content piece by piece:
//
//	node with the client    "partition 7"                         ->  primary opens a view
//	                        <-  records up to K, "view 81 has more"
//	                        "partition 7, view 81, after K"       ->
//	                        <-  the last records                      and closes it
//
// Only here does a node remember something for another node between two requests. If the primary changes, the
// new one does not know the view. Then the reading fails, and the client must start the partition again.
type backups struct {
	primary *primary
	pacer   *pacer

	mu    sync.Mutex           // guards views
	views map[uint64]*openView // open between two pieces, by their number; nil: the Host has ended
}

// openView is a view that a backup reads. While it is read, it is not in backups.views.
type openView struct {
	copyView
	used      time.Time
	allowance time.Duration // for which its reader may still keep it waiting
}

// answer turns q into its answer, on the partition's primary. It waits for the pacer first.
func (bs *backups) answer(by rpc.Caller, at *router.Routes, q *rpc.SnapshotPage) error {
	if err := at.CheckPartitions(q.Partition); err != nil {
		return err
	}
	v := bs.take(q.View)
	pace(bs.pacer, by, bs.primary.cfg.Timeout)
	if q.View == 0 {
		var err error
		if v, err = bs.open(by, at, q.Partition, q.Prefix); err != nil {
			return err
		}
	}
	if v == nil {
		return errNoView
	}
	last, err := bs.read(v, q)
	if err != nil {
		bs.primary.retire(q.Partition, v.slot, err)
		return errors.Join(fmt.Errorf("%w: %v", partition.ErrUnavailable, err), v.Close())
	}
	if last {
		q.View = 0
		return v.Close()
	}
	q.View, err = bs.put(v)
	return err
}

// open opens a view of a partition's keys with a prefix on this node, its primary. The store may have writes
// that are not committed yet, and a failover would undo them. So open waits until they are committed.
func (bs *backups) open(by rpc.Caller, at *router.Routes, p partition.ID, prefix []byte) (*openView, error) {
	v := &openView{copyView: bs.primary.view(p), allowance: viewGrace}
	v.from, v.to = prefix, (&partition.Listing{Prefix: prefix}).End()
	pending, err := bs.primary.core.pending(at, p, nil, nil, bs.primary.core.clock())
	for _, key := range pending {
		if err != nil {
			break
		}
		var res partition.Result
		if res, err = bs.primary.read(by, at, key, 0); err == nil {
			err = res.Close()
		}
	}
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// read reads the next records of a view into q. It leaves out an expired value, because a read would delete
// it.
func (bs *backups) read(v *openView, q *rpc.SnapshotPage) (last bool, err error) {
	q.NeededBytes, q.Items = 0, nil
	states, last, err := v.next(q.After, func(size, value int) bool {
		if size == 0 && value > q.MaxBytes {
			q.NeededBytes = value
			return false
		}
		return size+value <= q.MaxBytes
	})
	if err != nil {
		return false, err
	}
	bytes := 0
	for i := range states {
		s := &states[i]
		bytes += stateSize(s)
		q.After = s.Key
		res := partition.Result{Record: s.Record}
		err := bs.primary.time.setTTL(&res)
		if s.Tombstone || errors.Is(err, replica.ErrExpired) {
			continue
		}
		if err != nil {
			return false, err
		}
		item := listedOf(s.Key, s.Record, res.TTL, -1)
		item.Record.Value = s.Value // next has copied it already
		q.Items = append(q.Items, item)
	}
	bs.pacer.charge(bytes)
	v.allowance += time.Duration(bytes) * time.Second / minReadRate
	return last, nil
}

// take removes a view and returns it; nil: there is no such view.
func (bs *backups) take(number uint64) *openView {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	v := bs.views[number]
	if v != nil {
		delete(bs.views, number)
		v.allowance -= time.Since(v.used)
	}
	return v
}

// put adds a view and returns the number with which take finds it again.
func (bs *backups) put(v *openView) (uint64, error) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if bs.views == nil {
		return 0, errors.Join(errNoView, v.Close())
	}
	var err error
	for number, other := range bs.views {
		if len(bs.views) < maxViews {
			break
		}
		delete(bs.views, number)
		err = other.Close()
	}
	number := rand.Uint64() | 1
	v.used = time.Now()
	bs.views[number] = v
	return number, err
}

// closeIdle closes the views that had no reader for so long, or whose reader is too slow.
func (bs *backups) closeIdle(idle time.Duration) error {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	var errs []error
	for number, v := range bs.views {
		if time.Since(v.used) >= min(idle, v.allowance) {
			delete(bs.views, number)
			errs = append(errs, v.Close())
		}
	}
	return errors.Join(errs...)
}

// close closes the views for good.
func (bs *backups) close() error {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	var errs []error
	for _, v := range bs.views {
		errs = append(errs, v.Close())
	}
	bs.views = nil
	return errors.Join(errs...)
}
