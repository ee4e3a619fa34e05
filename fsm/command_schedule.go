package fsm

import "slices"

// MaxBackupSchedules limits State.BackupSchedules. At the limit a new schedule is rejected, because evicting a schedule
// would silence its overdue alert.
const MaxBackupSchedules = 16

// UnnamedRepository is the name shown for the schedule in State.LastBackup. That schedule covers backups that do not
// name their repository, such as those of older releases.
const UnnamedRepository = "unnamed"

// BackupSchedule records the latest restore point of a repository that receives periodic backups.
//
// As a command, it adds or updates the repository's record.
type BackupSchedule struct {
	Repository string `json:"Repository"`
	// Owner is the client that created the record. Only the owner may lengthen the interval, because that delays the
	// overdue alert.
	Owner string `json:"Owner,omitempty"`
	LastBackup
}

func (c *BackupSchedule) apply(e *edit) Refusal {
	if i := scheduleIndex(e.BackupSchedules, c.Repository); i >= 0 {
		e.BackupSchedules = slices.Clone(e.BackupSchedules)
		s := &e.BackupSchedules[i]
		s.UnixMilli = c.UnixMilli
		if c.Owner == s.Owner || c.Every < s.Every {
			s.Every = c.Every
		}
		return 0
	}
	if len(e.BackupSchedules) == MaxBackupSchedules {
		return ErrTooManySchedules
	}

	e.BackupSchedules = append(slices.Clip(e.BackupSchedules), *c)
	if e.LastBackup.Every == c.Every {
		// The unnamed schedule has the same interval, so it probably belongs to the same backup service before an
		// upgrade. If not, its next backup recreates the record.
		e.LastBackup = LastBackup{}
	}
	return 0
}

// DropBackupSchedule is the command to stop expecting backups into a repository.
type DropBackupSchedule struct {
	Repository string `json:"Repository"`
}

func (c *DropBackupSchedule) apply(e *edit) Refusal {
	if i := scheduleIndex(e.BackupSchedules, c.Repository); i >= 0 {
		e.BackupSchedules = slices.Delete(slices.Clone(e.BackupSchedules), i, i+1)
	}
	isOneOff := e.LastBackup.Every == 0 // a one-off backup would be reported as overdue once no schedule is left
	if c.Repository == UnnamedRepository || isOneOff {
		e.LastBackup = LastBackup{}
	}
	return 0
}

func scheduleIndex(schedules []BackupSchedule, repository string) int {
	return slices.IndexFunc(schedules, func(s BackupSchedule) bool { return s.Repository == repository })
}

// BackupSchedules returns the schedules that this node knows of, including that of UnnamedRepository. Do not modify the
// result.
func (r *Raft) BackupSchedules() []BackupSchedule {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	s := r.machine.state
	if s.LastBackup.Every == 0 {
		return s.BackupSchedules
	}
	return append(slices.Clip(s.BackupSchedules), BackupSchedule{Repository: UnnamedRepository, LastBackup: s.LastBackup})
}

// BackupSchedule returns the schedule of a repository, if it has one.
func (r *Raft) BackupSchedule(repository string) (s BackupSchedule, ok bool) {
	schedules := r.BackupSchedules()
	if i := scheduleIndex(schedules, repository); i >= 0 {
		return schedules[i], true
	}
	return s, false
}
