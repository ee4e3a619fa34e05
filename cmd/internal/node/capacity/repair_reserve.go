package capacity

import (
	"math"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

// A node's space has two thresholds:
//
//	|<--------------- replicas --------------->|<-- repair reserve -->|<-- disk reserve -->|
//
// Clients are refused when only the disk reserve is free (limits.Disk). New replicas stop earlier, at the
// repair reserve, so a repair never takes the space that clients need. A node in memory has both, too. Only
// a replica that writes wait for may use the repair reserve (urgent_repair.go). Backups borrow it.
//
// The node enforces this itself, chunk by chunk (Admits). It also tells the cluster how many replicas fit
// (replica_limit.go), so that placement puts the others elsewhere, or lets them wait.

const (
	// The default repair reserve is a fraction of the space that the node can use. What other programs keep on the
	// same disk does not count, so an empty cluster works on any disk.
	repairReserveShare      = 8
	maxDefaultRepairReserve = 8 << 30
	// Backups leave the last part of the repair reserve free, for what clients write until pinned space has come back.
	backupMarginShare = 8
	maxBackupMargin   = 256 << 20
	// maxAmplification caps the estimated space amplification. A small store is mostly log files or unused memory,
	// which do not grow with the replicas.
	maxAmplification = 2
)

// MaxRepairReserve is half of the disk, or of the memory for records.
func MaxRepairReserve(s *status.Disk) int64 { return int64(s.Total / 2) }

// warnIfReserveCapped logs a warning if the configured repair reserve is capped. s is nil without a limit.
func (mgr *Manager) warnIfReserveCapped(s *status.Disk) {
	if s != nil && mgr.configuredReserve > MaxRepairReserve(s) {
		mgr.log.Warn("--repair-reserve is capped at half of this node's space, and leaves little room for replicas: give a smaller one",
			"repair_reserve", MaxRepairReserve(s), "wanted", mgr.configuredReserve)
	}
}

func (mgr *Manager) updateRepairReserve() {
	s := mgr.disk.Space()
	if s == nil {
		return
	}
	defaultReserve := min((int64(mgr.disk.Stored()+s.Free)-int64(s.Reserve))/repairReserveShare, maxDefaultRepairReserve)
	mgr.indexMargin.Store(max(defaultReserve/2, 0))
	reserve := min(mgr.configuredReserve, MaxRepairReserve(s))
	if mgr.configuredReserve == 0 {
		reserve = defaultReserve
	}
	mgr.repairReserve.Store(max(reserve, 0))
}

// headroom returns the free bytes above both reserves, which may be negative. It queries the store, because a
// transfer can fill a disk between two checks of limits.Disk. bounded is false if the node knows no limit.
func (mgr *Manager) headroom() (bytes int64, bounded bool) {
	s := mgr.disk.Space()
	if s == nil {
		return 0, false
	}
	free, _, err := mgr.store.Space()
	if err != nil { // limits.Disk logs it
		free = s.Free
	}
	return int64(min(free, math.MaxInt64/2)) - int64(s.Reserve) - mgr.repairReserve.Load(), true
}

// HasRoomForBackups is host.Config.HasSpareSpace. Repairs fill a node right up to its repair reserve, so backups must go
// on inside it. They give way shortly before clients would be refused, and to a replica that writes wait for.
func (mgr *Manager) HasRoomForBackups() bool {
	room, bounded := mgr.headroom()
	if !bounded || room > 0 {
		return true
	}

	reserve := mgr.repairReserve.Load()
	margin := min(reserve/backupMarginShare, maxBackupMargin)
	return room+reserve > margin && !mgr.refusedUrgent.Load()
}

// Admits returns host.Config.AdmitChunk for the membership with this id. A replica that has been in sync always
// catches up.
func (mgr *Manager) Admits(self partition.NodeID) func(*partition.Map, partition.ID, int) bool {
	return func(m *partition.Map, p partition.ID, bytes int) bool {
		if m == nil || m.Level < partition.CapacityLevel || int(p) >= len(m.Table) || m.Table[p].HasData(self) {
			return true
		}

		room, bounded := mgr.headroom()
		refused := &mgr.refused
		if isUrgent(m, &m.Table[p], self) {
			room += urgentReserve(mgr.repairReserve.Load())
			refused = &mgr.refusedUrgent
		}

		if bounded && room < int64(bytes) {
			now := time.Now()
			mgr.refusedAt.Store(&now)
			refused.Store(true)
			return false
		}
		return true
	}
}
