package limits

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const (
	// maxReserveDivisor says which share of the disk is kept free at most: one eighth.
	maxReserveDivisor = 8
	// diskInterval is how often the node looks up the free space, which takes microseconds. fillingInterval
	// is for less than four times the reserve, because disks and memory fill by hundreds of MiB a second.
	diskInterval, fillingInterval = 250 * time.Millisecond, 25 * time.Millisecond
	// reclaimInterval is how often the store is asked to give back the space of deleted data.
	reclaimInterval = 2 * time.Second
	// After such work the store is left alone for reclaimBackoff times as long, so that it takes 2 % of the time.
	// maxReclaimBackoff keeps a long compaction from holding up the next one for hours. A full node does not pause.
	reclaimBackoff    = 50
	maxReclaimBackoff = time.Minute
)

// Disk compares the free disk space with the reserve. If less is free, the node is full. It takes no new
// values then, so that there is room for Raft, for deletes, and for handing over to other nodes. It stays
// full until a quarter of the reserve more is free. Otherwise it would change with every file that the store
// writes or deletes.
//
// A node in memory whose process has a limit is watched in the same way. Its disk is the memory for records.
type Disk struct {
	store    *storage.Store
	reserve  int64  // below 0 means none
	where    string // the data are, for people
	memory   Memory
	log      *slog.Logger
	space    atomic.Pointer[Space] // nil if there is no disk, and no limit
	outdated atomic.Bool           // the node is full of data that others have deleted; see Reclaim
}

// Space is what was found last, in bytes.
type Space struct {
	Free     uint64 `json:"free"`
	Total    uint64 `json:"total"`
	Reserve  uint64 `json:"reserve"`
	ReadOnly bool   `json:"read_only"` // the node is full
}

// OpenDisk looks how much space there is for the store, which is in dir, or in memory. reserve is how many
// bytes must stay free on a disk.
func OpenDisk(store *storage.Store, dir string, reserve int, memory Memory, log *slog.Logger) (*Disk, error) {
	d := &Disk{store: store, reserve: int64(reserve), where: dir, memory: memory, log: log}
	if store.InMemory() {
		d.reserve, d.where = math.MaxInt64, "the memory for records" // the flag is not about memory
	}
	_, err := d.update()
	if s := d.Space(); s != nil && !store.InMemory() && d.reserve > int64(s.Reserve) {
		log.Info("the reserve is never more than an eighth of the disk", "reserve", s.Reserve, "wanted", d.reserve)
	}
	return d, err
}

// Space returns what was found last; nil if there is no disk, and no limit.
func (d *Disk) Space() *Space { return d.space.Load() }

// Stored returns how many bytes the data take, on disk or in memory.
func (d *Disk) Stored() uint64 {
	disk, memory := d.store.Sizes()
	if d.store.InMemory() {
		return memory
	}
	return disk
}

// update looks up how much space is free. changed reports whether the node has become full, or is no longer
// full.
func (d *Disk) update() (changed bool, err error) {
	free, total, err := d.store.Space()
	if err != nil || total == math.MaxUint64 {
		return false, err
	}
	s := Space{Free: free, Total: total}
	if d.reserve > 0 {
		s.Reserve = min(uint64(d.reserve), total/maxReserveDivisor)
	}
	wasFull := d.isFull()
	wanted := s.Reserve
	if wasFull {
		wanted = s.resumeAt()
	}
	s.ReadOnly = free < wanted
	d.space.Store(&s)
	return s.ReadOnly != wasFull, nil
}

// resumeAt is how much must be free until a node that was full takes new values again.
func (s *Space) resumeAt() uint64 { return s.Reserve + s.Reserve/4 }

func (d *Disk) isFull() bool {
	s := d.space.Load()
	return s != nil && s.ReadOnly
}

// acceptsReplicas reports whether other nodes may send copies. New copies take the place of outdated ones, which
// are deleted first. A disk needs some room for that, and half of the reserve is enough. Memory is free at
// once, so a node in memory can do that even if it has no room left.
func (d *Disk) acceptsReplicas() bool {
	s := d.space.Load()
	return s == nil || !s.ReadOnly || d.outdated.Load() && (d.store.InMemory() || s.Free > s.Reserve/2)
}

// Watch tells the copies whether the node is full, until ctx ends.
func (d *Disk) Watch(ctx context.Context, setFull func(bool)) {
	failing := false
	for s := d.Space(); s != nil; s = d.Space() {
		setFull(!d.acceptsReplicas())
		interval := diskInterval
		if d.store.InMemory() {
			d.memory.LimitGo(s.Total - s.Free)
		}
		if s.Free < 4*s.Reserve && !s.ReadOnly {
			interval = fillingInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		changed, err := d.update()
		if err != nil && !failing {
			d.log.Error("cannot read the free disk space", "error", err)
		}
		failing = err != nil
		switch s := d.Space(); {
		case !changed:
		case s.ReadOnly:
			d.log.Error("nearly full: this node takes no new values until there is more space",
				"where", d.where, "free", s.Free, "reserve", s.Reserve)
		default:
			d.log.Info("there is space again", "where", d.where, "free", s.Free)
		}
	}
}

// Reclaim asks the store, again and again, to give back the space or memory of deleted data, until ctx ends.
// If the node is full, isOutdated says whether other nodes have deleted much of what it stores.
func (d *Disk) Reclaim(ctx context.Context, isOutdated func(stored uint64) bool) {
	ticker := time.NewTicker(reclaimInterval)
	defer ticker.Stop()
	failing := false
	var next time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		start := time.Now()
		if start.Before(next) && !d.isFull() {
			d.outdated.Store(false)
			continue
		}
		err := d.store.Reclaim(ctx, d.isFull())
		if !d.store.InMemory() {
			next = time.Now().Add(min(reclaimBackoff*time.Since(start), maxReclaimBackoff))
		}
		if err != nil && ctx.Err() == nil && !failing {
			d.log.Warn("the space of deleted data is not reclaimed yet: retrying", "error", err)
		}
		failing = err != nil
		d.outdated.Store(d.isFull() && isOutdated(d.Stored()))
	}
}

func (d *Disk) Err() error {
	s := d.Space()
	if s == nil || !s.ReadOnly {
		return nil
	}
	remedy := fmt.Sprintf("make space, or start it with a --disk-reserve below %d MiB", s.Reserve>>20)
	if d.store.InMemory() {
		remedy = "delete keys, or start it with a higher memory limit, of which half is for records (GOMEMLIMIT, or the limit of its container)"
	}
	return fmt.Errorf("%w: this node takes no new values until %d MiB are free in %s, and now there are %d; %s",
		partition.ErrUnavailable, (s.resumeAt()+1<<20-1)>>20, d.where, s.Free>>20, remedy)
}
