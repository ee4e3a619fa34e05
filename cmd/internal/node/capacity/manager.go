// Package capacity keeps replicas from taking the space that clients need (P11 in docs/internals/guarantees.md). It measures a node's
// replicas, stops new ones at the repair reserve, tells the cluster how many fit, and estimates what the node has
// yet to send.
package capacity

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/storage"
)

// Manager measures the space that replicas take, and tells the cluster how many fit on this node. It also enforces the
// repair reserve, free space set aside for client writes. A new replica may use that space only if writes are waiting
// for the replica.
type Manager struct {
	store             *storage.Store
	disk              *limits.Disk
	log               *slog.Logger
	configuredReserve int64 // in bytes; 0 selects the default

	sizes               sizeCache
	backlog             atomic.Pointer[status.Backlog] // nil if there is none
	repairReserve       atomic.Int64                   // in bytes; set by updateRepairReserve
	indexMargin         atomic.Int64                   // bytes that the key index leaves free above the repair reserve
	chunkRejectedAt     atomic.Pointer[time.Time]      // when a transfer chunk was last rejected; nil if never
	chunkRejected       atomic.Bool                    // a new replica's chunk was rejected since the last adjustLimit
	urgentChunkRejected atomic.Bool                    // like chunkRejected, for a replica that writes are waiting for

	readyPeers atomic.Pointer[readyPeers] // nil unless the node is full, and has asked the others
}

// New returns a Manager, which Watch keeps up to date. repairReserve is in bytes; 0 stands for the default.
func New(store *storage.Store, disk *limits.Disk, repairReserve int64, log *slog.Logger) *Manager {
	mgr := &Manager{store: store, disk: disk, log: log, configuredReserve: repairReserve}
	mgr.sizes.lock = make(chan struct{}, 1)
	mgr.warnIfReserveCapped(disk.Space())
	return mgr
}

// RepairReserve returns the repair reserve in effect, in bytes.
func (mgr *Manager) RepairReserve() int64 { return mgr.repairReserve.Load() }

// Watch recomputes the repair reserve until ctx is done. While mbr is the current membership, it also adjusts the
// node's replica limit, measures the transfer backlog, and tracks which peers are ready.
func (mgr *Manager) Watch(ctx context.Context, mbr *member.Member, current func() *member.Member) {
	var polling sync.WaitGroup // poll in a separate goroutine, because a hung peer delays each poll
	defer polling.Wait()
	polling.Go(func() { mgr.watchReadyPeers(ctx, mbr, current) })

	var l replicaLimiter
	var meter backlogMeter
	for mgr.updateRepairReserve(); clock.SleepWithJitter(ctx, spaceInterval) == nil; mgr.updateRepairReserve() {
		if h := mbr.Host(); mbr == current() && h != nil && h.Map() != nil {
			m := h.Map()
			mgr.backlog.Store(meter.observe(unsentOf(h, m, mbr.Record.Node), m, time.Now()))
			mgr.adjustLimit(ctx, mbr, h, &l)
		}
	}
}
