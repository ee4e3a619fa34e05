package fsm

import "slices"

// MaxBackupSchedules bounds State.BackupSchedules. A new one never evicts another, because that would end its alert.
const MaxBackupSchedules = 16

// UnnamedRepository stands for the schedule in State.LastBackup: that of the backups which do not name their repository,
// such as those of older releases.
const UnnamedRepository = "unnamed"

// BackupSchedule is the last restore point of a repository that gets points at an interval.
//
// As a command, it adds or updates that record.
type BackupSchedule struct {
	Repository string `json:"Repository"`
	// Owner names the client that has added the record. No other may lengthen the interval, and so put off the alert.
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
		// Most likely this is the same service, after an upgrade. If not, the other one's next point brings its record back.
		e.LastBackup = LastBackup{}
	}
	return 0
}

// DropBackupSchedule is the command to expect no more points in one repository.
type DropBackupSchedule struct {
	Repository string `json:"Repository"`
}

func (c *DropBackupSchedule) apply(e *edit) Refusal {
	if i := scheduleIndex(e.BackupSchedules, c.Repository); i >= 0 {
		e.BackupSchedules = slices.Delete(slices.Clone(e.BackupSchedules), i, i+1)
	}
	isOneOff := e.LastBackup.Every == 0 // it would be overdue once no schedule is left
	if c.Repository == UnnamedRepository || isOneOff {
		e.LastBackup = LastBackup{}
	}
	return 0
}

func scheduleIndex(schedules []BackupSchedule, repository string) int {
	return slices.IndexFunc(schedules, func(s BackupSchedule) bool { return s.Repository == repository })
}

// BackupSchedules returns the schedules that this node knows of, with the unnamed one. Do not modify the result.
func (r *Raft) BackupSchedules() []BackupSchedule {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	s := r.machine.state
	if s.LastBackup.Every == 0 {
		return s.BackupSchedules
	}
	return append(slices.Clip(s.BackupSchedules), BackupSchedule{Repository: UnnamedRepository, LastBackup: s.LastBackup})
}

// BackupSchedule returns one of BackupSchedules.
func (r *Raft) BackupSchedule(repository string) (s BackupSchedule, ok bool) {
	schedules := r.BackupSchedules()
	if i := scheduleIndex(schedules, repository); i >= 0 {
		return schedules[i], true
	}
	return s, false
}
