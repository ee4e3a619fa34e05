package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

// scrubEvery is how often copies in damaged files are read.
const scrubEvery = 5 * time.Second

// copies are this node's copies of partitions, in the store. The parts of the Host that work with the store
// share this type. Through it they also know the core, the map and the time.
type copies struct {
	cfg    *Config
	core   *lockedCore
	router *router.Router
	time   *clusterTime

	damages atomic.Uint64     // copies that were found damaged since Open
	found   []storage.Replica // in the store at Open; until there is a map
	// states has one element for each partition. begin makes it before the router has its first map. So only
	// functions that have a map may use it.
	states []copyState
}

// copyState is what this node knows of its copy of one partition.
type copyState struct {
	slot      atomic.Uint64 // storage.Slot; 0: no copy. After the start only the committer changes it
	firstEnd  firstEnd
	readAhead readAhead
}

// begin makes the states for a cluster with so many partitions.
func (cs *copies) begin(partitions int) {
	cs.states = make([]copyState, partitions)
	for _, c := range cs.found {
		if int(c.Partition) >= partitions {
			cs.cfg.Logger.Error("the store has a replica of a partition that the cluster does not have", "partition", c.Partition)
			continue
		}
		cs.states[c.Partition].slot.Store(uint64(c.Slot))
	}
	cs.found = nil
}

// slot returns the store's slot with the copy of a partition; 0: there is no copy.
func (cs *copies) slot(p partition.ID) storage.Slot { return storage.Slot(cs.states[p].slot.Load()) }

// get reads a key. A value of more than most bytes may be left out.
func (cs *copies) get(p partition.ID, key []byte, most int) (partition.Result, error) {
	slot := cs.slot(p)
	if slot == 0 {
		return partition.Result{}, nil
	}
	rec, found, closer, err := cs.cfg.Store.Get(slot, key, most)
	if err != nil {
		cs.retire(p, slot, err)
		return partition.Result{}, fmt.Errorf("%w: %v", partition.ErrUnavailable, err)
	}
	res := resultOf(found, rec)
	res.Source = closer
	return res, nil
}

// resultOf returns the result of a read that has found this record. A tombstone is not a value.
func resultOf(found bool, rec partition.Record) partition.Result {
	if !found || rec.Tombstone {
		return partition.Result{}
	}
	return partition.Result{Found: true, Record: rec}
}

// retire takes a copy out of service if err, from reading slot, says that it is damaged. The reader then
// tries again, and another copy answers.
func (cs *copies) retire(p partition.ID, slot storage.Slot, err error) {
	// If slot has changed, the copy is gone already.
	if !errors.Is(err, storage.ErrCorrupt) || slot == 0 || cs.slot(p) != slot {
		return
	}
	isNew := false
	cs.core.do(func(core *replica.Node, _ health.Instant) { isNew = core.Damaged(p) })
	if isNew {
		cs.damages.Add(1)
		cs.cfg.Logger.Error("a replica is damaged: it is fetched again from another node, unless it is the only one in sync",
			"partition", p, "in_sync", cs.router.Map().Table[p].InSync, "error", err)
	}
}

// check calls f for each copy until ctx ends, and retires damaged copies.
func (cs *copies) check(ctx context.Context, f func(slot storage.Slot) error) {
	if cs.router.Map() == nil {
		return
	}
	for i := range cs.states {
		p := partition.ID(i)
		if slot := cs.slot(p); slot != 0 && ctx.Err() == nil {
			cs.retire(p, slot, f(slot))
		}
	}
}

// scrub reads the copies that have a part in a damaged file. Otherwise the damage of a backup would show only
// when the backup is needed as primary, and perhaps no other copy is left.
func (cs *copies) scrub(ctx context.Context) {
	for _, suspect := range cs.cfg.Store.DamagedSlots() {
		cs.check(ctx, func(slot storage.Slot) error {
			if slot < suspect.First || suspect.Last < slot {
				return nil
			}
			return cs.cfg.Store.Verify(slot)
		})
	}
}

// boundEvery is how often the compacted logs are compared with their bounds.
const boundEvery = 2 * time.Second

func (cs *copies) boundLogs(context.Context) { cs.cfg.Store.BoundCompacted() }

// copyView is a copy as it was at one moment. Transfers and backups read it piece by piece. Listings read the
// store as it is, and stop at a prefix, so they have a loop of their own (listings.readKeys).
type copyView struct {
	*storage.View              // nil where slot is 0
	slot          storage.Slot // 0: the store has no copy, which has the same effect as an empty one
	from, to      []byte       // next reads only the keys in this range; nil: no bound
}

// view opens a view of a partition's copy.
func (cs *copies) view(p partition.ID) copyView {
	slot := cs.slot(p)
	if slot == 0 {
		return copyView{}
	}
	return copyView{View: cs.cfg.Store.View(slot), slot: slot}
}

// next reads the records after a key, in byte order, tombstones too. It ends before the first record that
// does not fit. size is what the records before it take, and value the length of its value. last: there are
// no more records.
func (v *copyView) next(after []byte, fits func(size, value int) bool) (states []partition.KeyState, last bool, err error) {
	if v.slot == 0 {
		return nil, true, nil
	}
	size, last := 0, true
	var valueErr error
	from := storage.KeyAfter(after)
	if bytes.Compare(from, v.from) < 0 {
		from = v.from
	}
	err = v.KeysBetween(v.slot, from, v.to, func(key []byte, rec partition.Record) bool {
		if !fits(size, len(rec.Value)+rec.LeftOut) {
			last = false
			return false
		}
		if rec.LeftOut != 0 {
			var closer io.Closer
			rec, _, closer, valueErr = v.Get(v.slot, key, math.MaxInt)
			defer closer.Close()
		}
		rec.Value = bytes.Clone(rec.Value)
		states = append(states, partition.KeyState{Key: bytes.Clone(key), Found: true, Record: rec})
		size += stateSize(&states[len(states)-1])
		return valueErr == nil
	})
	return states, last, errors.Join(err, valueErr)
}

// logAfter returns the log records after a sequence.
func (v *copyView) logAfter(after partition.Seq) ([]partition.LogRecord, error) {
	if v.slot == 0 {
		return nil, nil
	}
	var records []partition.LogRecord
	err := v.Log(v.slot, after, func(r partition.LogRecord) bool {
		r.Key = bytes.Clone(r.Key)
		records = append(records, r)
		return true
	})
	return records, err
}

// Close gives the view back to the store.
func (v *copyView) Close() error {
	if v.View == nil {
		return nil
	}
	return v.View.Close()
}
