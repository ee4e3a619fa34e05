package limits

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const (
	// maxReserveDivisor caps the reserve at an eighth of the disk.
	maxReserveDivisor = 8
	// pollInterval is how often the node polls the free space, which takes microseconds. fastPollInterval applies once
	// less than four times the reserve is free, because disks and memory can fill by hundreds of MiB a second.
	pollInterval, fastPollInterval = 250 * time.Millisecond, 25 * time.Millisecond
	// reclaimInterval is how often the space of deleted data is reclaimed.
	reclaimInterval = 2 * time.Second
	// After reclaiming space, the node waits reclaimBackoff times as long as that took, so it spends 2 % of its time
	// reclaiming. maxReclaimBackoff keeps a long compaction from delaying the next one for hours. A full node does not
	// wait.
	reclaimBackoff    = 50
	maxReclaimBackoff = time.Minute
)

// Disk monitors the free disk space. When less than the reserve is free, the node is full and rejects new values, so
// that space remains for Raft, deletes and handovers. The node stays full until 1.25 times the reserve is free. Without
// this hysteresis, it would flap with every file that the store writes or deletes.
//
// An in-memory node with a memory limit is monitored in the same way, with its memory for records in place of the disk.
type Disk struct {
	store          *storage.Store
	reserve        int64  // in bytes, before applying maxReserveDivisor; 0 or less means none
	location       string // where the data is stored, for messages
	memory         Memory
	log            *slog.Logger
	space          atomic.Pointer[status.Disk] // nil for an in-memory node without a limit
	fullOfOutdated atomic.Bool                 // the node is full of data that others have deleted; see Reclaim
}

// OpenDisk returns a Disk for the store, which is in dir or in memory, and polls its space once. reserve is how many
// bytes must stay free on a disk.
func OpenDisk(store *storage.Store, dir string, reserve int, memory Memory, log *slog.Logger) (*Disk, error) {
	d := &Disk{store: store, reserve: int64(reserve), location: dir, memory: memory, log: log}
	if store.InMemory() {
		d.reserve = math.MaxInt64 // use the largest reserve, because --disk-reserve applies only to disks
		d.location = "the in-memory store"
	}

	_, err := d.update()
	if s := d.Space(); s != nil && !store.InMemory() && d.reserve > int64(s.Reserve) {
		log.Info("--disk-reserve is capped at an eighth of the disk", "reserve", s.Reserve, "wanted", d.reserve)
	}
	return d, err
}

// Space returns the result of the last poll, or nil for an in-memory node without a limit.
func (d *Disk) Space() *status.Disk { return d.space.Load() }

// Stored returns how many bytes the data take, on disk or in memory.
func (d *Disk) Stored() uint64 {
	disk, memory := d.store.Sizes()
	if d.store.InMemory() {
		return memory
	}
	return disk
}

// update polls the free space. changed reports whether the node has become full, or is no longer full.
func (d *Disk) update() (changed bool, err error) {
	free, total, err := d.store.Space()
	if err != nil || total == math.MaxUint64 {
		return false, err
	}

	s := status.Disk{Free: free, Total: total}
	if d.reserve > 0 {
		s.Reserve = min(uint64(d.reserve), total/maxReserveDivisor)
	}

	wasFull := d.isFull()
	minFree := s.Reserve
	if wasFull {
		minFree = resumeThreshold(&s)
	}
	s.ReadOnly = free < minFree

	d.space.Store(&s)
	return s.ReadOnly != wasFull, nil
}

// resumeThreshold returns the free bytes at which a full node accepts new values again.
func resumeThreshold(s *status.Disk) uint64 { return s.Reserve + s.Reserve/4 }

func (d *Disk) isFull() bool {
	s := d.space.Load()
	return s != nil && s.ReadOnly
}

// acceptsReplicas reports whether other nodes may send replica data. A full node still accepts it if its own replicas
// are outdated, because a transfer deletes the old data first. On disk this requires half the reserve to be free. An
// in-memory node needs no free space, because deleting frees memory immediately.
func (d *Disk) acceptsReplicas() bool {
	s := d.space.Load()
	if s == nil || !s.ReadOnly {
		return true
	}
	return d.fullOfOutdated.Load() && (d.store.InMemory() || s.Free > s.Reserve/2)
}

// Monitor polls the free space until ctx is done, and tells setFull whether the replicas must reject new data. For an
// in-memory node, it also lowers the garbage collector's limit by the records' off-heap memory. For a node on disk, it
// fails the store if the data directory's path now leads to another disk.
func (d *Disk) Monitor(ctx context.Context, setFull func(bool)) {
	failing := false
	for s := d.Space(); s != nil; s = d.Space() {
		setFull(!d.acceptsReplicas())
		if d.store.InMemory() {
			d.memory.LimitGo(s.Total - s.Free)
		}

		interval := pollInterval
		if s.Free < 4*s.Reserve && !s.ReadOnly {
			interval = fastPollInterval
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}

		d.store.CheckPath()
		changed, err := d.update()
		if err != nil && !failing {
			d.log.Error("cannot read the free disk space", "error", err)
		}
		failing = err != nil

		switch s := d.Space(); {
		case !changed:
		case s.ReadOnly:
			d.log.Error("storage is nearly full: this node accepts no new values until there is more space",
				"where", d.location, "free", s.Free, "reserve", s.Reserve)
		default:
			d.log.Info("this node has enough space again, and accepts new values", "where", d.location, "free", s.Free)
		}
	}
}

// Reclaim periodically makes the store reclaim the space or memory of deleted data, until ctx is done. If the node is
// full, isOutdated reports whether other nodes have deleted much of what it stores.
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
			d.fullOfOutdated.Store(false)
			continue
		}

		err := d.store.Reclaim(ctx, d.isFull())
		if !d.store.InMemory() {
			next = time.Now().Add(min(reclaimBackoff*time.Since(start), maxReclaimBackoff))
		}
		if err != nil && ctx.Err() == nil && !failing {
			d.log.Warn("cannot reclaim the space of deleted data: retrying", "error", err)
		}
		failing = err != nil

		d.fullOfOutdated.Store(d.isFull() && isOutdated(d.Stored()))
	}
}

// Err returns an error with advice if the node is full, and otherwise nil.
func (d *Disk) Err() error {
	s := d.Space()
	if s == nil || !s.ReadOnly {
		return nil
	}
	advice := remedy.Advisef("%s, or restart the node with a --disk-reserve below %d MiB", remedy.AddSpace.As("free some space"), s.Reserve>>20)
	if d.store.InMemory() {
		advice = remedy.Advisef("%s, or %s, which can use half of its memory limit (GOMEMLIMIT or the container's limit) for data; "+
			"a restart would erase this node's replicas", remedy.DeleteKeys.As("delete keys"), remedy.AddNode.As("add a node"))
	}
	return fmt.Errorf("%w: this node accepts no new values until %d MiB are free in %s (%d MiB are free now); %w",
		partition.ErrUnavailable, (resumeThreshold(s)+1<<20-1)>>20, d.location, s.Free>>20, advice)
}
