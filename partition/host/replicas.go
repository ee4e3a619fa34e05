package host

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// replicas are this node's copies of partitions, in the store. The parts of the Host that work with the store
// share this type. Through it they also know the core, the map and the time.
type replicas struct {
	store      *storage.Store
	core       *lockedCore // learns of damage
	currentMap func() *partition.Map
	logger     *slog.Logger

	damages atomic.Uint64     // copies that were found damaged since Open
	found   []storage.Replica // in the store at Open; until there is a map
	// states has one element for each partition. begin makes it before the router has its first map. So only
	// functions that have a map may use it.
	states []replicaState
}

// replicaState is what this node knows of its copy of one partition.
type replicaState struct {
	slot       atomic.Uint64 // storage.Slot; 0: no copy. After the start only the committer changes it
	nextExpiry nextExpiry
	readAhead  readAhead
}

// init makes the states for a cluster with so many partitions.
func (rs *replicas) init(partitions int) {
	rs.states = make([]replicaState, partitions)
	for _, c := range rs.found {
		if int(c.Partition) >= partitions {
			rs.logger.Error("the store has a replica of a partition that the cluster does not have", "partition", c.Partition)
			continue
		}
		rs.states[c.Partition].slot.Store(uint64(c.Slot))
	}
	rs.found = nil
}

// slot returns the store's slot with the copy of a partition; 0: there is no copy.
func (rs *replicas) slot(p partition.ID) storage.Slot { return storage.Slot(rs.states[p].slot.Load()) }

// get reads a key. A value of more than most bytes may be left out.
func (rs *replicas) get(p partition.ID, key []byte, maxBytes int) (partition.Result, error) {
	slot := rs.slot(p)
	if slot == 0 {
		return partition.Result{}, nil
	}
	rec, found, closer, err := rs.store.Get(slot, key, maxBytes)
	if err != nil {
		rs.reportDamage(p, slot, err)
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

// forEach calls f for each copy until ctx ends, and retires damaged copies.
func (rs *replicas) forEach(ctx context.Context, f func(slot storage.Slot) error) {
	if rs.currentMap() == nil {
		return
	}
	for i := range rs.states {
		p := partition.ID(i)
		if slot := rs.slot(p); slot != 0 && ctx.Err() == nil {
			rs.reportDamage(p, slot, f(slot))
		}
	}
}

// logTrimInterval is how often the compacted logs are compared with their bounds.
const logTrimInterval = 2 * time.Second

func (rs *replicas) trimCompactedLogs(context.Context) { rs.store.BoundCompacted() }

// Usage estimates the live keys of this node's replica of a partition, and the bytes of these keys and their
// values. Both are 0 if the store has no replica. It may read the disk. Call it only when Map is not nil.
func (h *Host) Usage(p partition.ID) (keys, bytes int64) {
	if slot := h.replicas.slot(p); slot != 0 {
		return h.cfg.Store.Usage(slot)
	}
	return 0, 0
}
