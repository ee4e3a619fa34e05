package node

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/storage"
)

// A node's space has two thresholds:
//
//	|<--------------- replicas --------------->|<-- repair reserve -->|<-- disk reserve -->|
//
// Clients are refused when only the disk reserve is free (limits.Disk). New replicas stop earlier, at the
// repair reserve, so a repair never takes the space that clients need. A node in memory has both, too. Only
// a replica that writes wait for may use the repair reserve (urgent_repair.go).
//
// The node enforces this itself, chunk by chunk (admits). It also tells the cluster how many replicas fit
// (replica_limit.go), so that placement puts the others elsewhere, or lets them wait.

const (
	// The default repair reserve is a fraction of the space that the node can use. What other programs keep on the
	// same disk does not count, so an empty cluster works on any disk.
	repairReserveShare      = 8
	maxDefaultRepairReserve = 8 << 30
	// maxAmplification caps the estimated space amplification. A small store is mostly log files or unused memory,
	// which do not grow with the replicas.
	maxAmplification = 2
)

// spaceManager measures the space that replicas take, enforces the repair reserve, and proposes the replica limit.
type spaceManager struct {
	store             *storage.Store
	disk              *limits.Disk
	log               *slog.Logger
	configuredReserve int64 // Config.RepairReserve

	sizes         sizeCache
	backlog       atomic.Pointer[Backlog] // nil if there is none
	repairReserve atomic.Int64            // as of the last updateRepairReserve
	refused       atomic.Bool             // a chunk of a new replica did not fit, and the limit has yet to follow
	refusedUrgent atomic.Bool             // the same for an urgent replica

	readyPeers atomic.Pointer[readyPeers] // nil unless the node is full, and has asked the others
}

// maxRepairReserve is half of the disk, or of the memory for records.
func maxRepairReserve(s *limits.Space) int64 { return int64(s.Total / 2) }

// warnIfReserveCapped logs a warning if the configured repair reserve is capped. s is nil without a limit.
func (sm *spaceManager) warnIfReserveCapped(s *limits.Space) {
	if s != nil && sm.configuredReserve > maxRepairReserve(s) {
		sm.log.Warn("--repair-reserve is capped at half of this node's space, and leaves little room for replicas: give a smaller one",
			"repair_reserve", maxRepairReserve(s), "wanted", sm.configuredReserve)
	}
}

func (sm *spaceManager) updateRepairReserve() {
	s := sm.disk.Space()
	if s == nil {
		return
	}
	reserve := min(sm.configuredReserve, maxRepairReserve(s))
	if sm.configuredReserve == 0 {
		reserve = min((int64(sm.disk.Stored()+s.Free)-int64(s.Reserve))/repairReserveShare, maxDefaultRepairReserve)
	}
	sm.repairReserve.Store(max(reserve, 0))
}

// headroom returns the free bytes above both reserves, which may be negative. It queries the store, because a
// transfer can fill a disk between two checks of limits.Disk. bounded is false if the node knows no limit.
func (sm *spaceManager) headroom() (bytes int64, bounded bool) {
	s := sm.disk.Space()
	if s == nil {
		return 0, false
	}
	free, _, err := sm.store.Space()
	if err != nil { // limits.Disk logs it
		free = s.Free
	}
	return int64(min(free, math.MaxInt64/2)) - int64(s.Reserve) - sm.repairReserve.Load(), true
}

// hasHeadroom is host.Config.HasSpareSpace.
func (sm *spaceManager) hasHeadroom() bool {
	room, bounded := sm.headroom()
	return !bounded || room > 0
}

// admits returns host.Config.AdmitChunk for the membership with this id. A replica that has been in sync always
// catches up.
func (sm *spaceManager) admits(self partition.NodeID) func(*partition.Map, partition.ID, int) bool {
	return func(m *partition.Map, p partition.ID, bytes int) bool {
		if m == nil || m.Level < partition.CapacityLevel || int(p) >= len(m.Table) || m.Table[p].HasData(self) {
			return true
		}
		room, bounded := sm.headroom()
		refused := &sm.refused
		if isUrgent(m, &m.Table[p], self) {
			room, refused = room+urgentReserve(sm.repairReserve.Load()), &sm.refusedUrgent
		}
		if bounded && room < int64(bytes) {
			refused.Store(true)
			return false
		}
		return true
	}
}

// hasMissedDeletes reports whether this node, which is full, has out-of-sync replicas and clearly more data than any
// other node. The others send nothing to a full node, not even deletes, so it would stay full forever.
func hasMissedDeletes(ctx context.Context, mbr *member.Member, stored uint64) bool {
	m := mbr.Raft.Map()
	if m == nil || !isBehind(m, mbr.Record.Node) {
		return false
	}
	largest := uint64(0)
	reports, _ := fetchReports(ctx, mbr, health.View{Map: m})
	for _, r := range reports {
		largest = max(largest, r.Stored)
	}
	return largest > 0 && stored > largest+largest/8
}
