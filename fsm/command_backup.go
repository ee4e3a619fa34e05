package fsm

import (
	"context"
	"slices"
	"time"

	"pipelinedht/partition"
)

// LastBackup describes the latest restore point that belongs to no BackupSchedule. The zero value means that there is
// none. It is kept outside the partition map, because every change of the map makes all nodes and clients fetch the map
// again.
//
// As a command, it replaces State.LastBackup. Proposing the zero value also drops the backup marks and schedules.
type LastBackup struct {
	UnixMilli int64         `json:"UnixMilli"`
	Every     time.Duration `json:"Every"` // the interval between restore points; 0 if unknown
}

func (c *LastBackup) apply(e *edit) Refusal {
	e.LastBackup = *c
	if *c == (LastBackup{}) {
		e.BackupMarks = nil
		e.BackupSchedules = nil
	}
	return 0
}

// LastBackup returns the latest restore point that belongs to no BackupSchedule, as far as this node knows. It is zero
// if there is none.
func (r *Raft) LastBackup() LastBackup {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	return r.machine.state.LastBackup
}

// maxBackupMarks limits State.BackupMarks. If a repository's mark is evicted, which takes about 100 backups into other
// repositories, its next backup is a full backup.
const maxBackupMarks = 128

// BackupMark tells the nodes that incremental backups are being taken. Its random ID lets a node check that the
// position recorded by an earlier backup comes from the same Raft history.
//
// As a command, it is appended to State.BackupMarks.
type BackupMark struct {
	ID      uint64                `json:"ID"`
	At      partition.Timestamp   `json:"At"`
	Version partition.RingVersion `json:"Version,omitempty"` // the ring version when the mark was applied
}

func (c *BackupMark) apply(e *edit) Refusal {
	marks := append(slices.Clip(e.BackupMarks), BackupMark{c.ID, c.At, e.Map.Version})
	e.BackupMarks = marks[max(0, len(marks)-maxBackupMarks):]
	return 0
}

// AddBackupMark records in the Raft log that an incremental backup is being taken. See BackupMark.
func (r *Raft) AddBackupMark(ctx context.Context, id uint64, at partition.Timestamp) error {
	return r.Propose(ctx, &BackupMark{ID: id, At: at})
}

// BackupMarks returns the latest marks, the oldest first. It never blocks. Do not modify the result.
func (r *Raft) BackupMarks() []BackupMark { return *r.machine.backupMarks.Load() }
