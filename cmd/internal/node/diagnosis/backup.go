package diagnosis

import (
	"slices"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
)

const (
	// A scheduled backup is overdue after two intervals plus backupGrace, which allows for one failed backup or a
	// restart.
	backupGrace = 15 * time.Minute
	// unscheduledMaxAge is the age at which a backup without an interval is overdue. It suits a nightly job.
	unscheduledMaxAge = 36 * time.Hour
)

// Backup returns the backup status, or nil if the cluster expects no backups. Each schedule is checked separately. If
// any schedule exists, an unscheduled backup counts as a one-off, and is never overdue.
func Backup(last fsm.LastBackup, schedules []fsm.BackupSchedule) *status.Backup {
	b := new(status.Backup)
	newest := last.UnixMilli
	for _, s := range schedules {
		newest = max(newest, s.UnixMilli)
		at := time.UnixMilli(s.UnixMilli).UTC()
		b.Repositories = append(b.Repositories, status.Repository{
			Name: s.Repository, At: at, EverySeconds: s.Every.Seconds(), Overdue: time.Since(at) > 2*s.Every+backupGrace,
		})
	}
	if newest == 0 {
		return nil
	}

	b.At = time.UnixMilli(newest).UTC()
	age := max(0, time.Since(b.At))
	b.AgeSeconds = age.Seconds()
	b.Summary = "the last restore point is " + english.Duration(age) + " old"

	late := slices.IndexFunc(b.Repositories, func(r status.Repository) bool { return r.Overdue })
	b.Overdue = late >= 0 || (len(schedules) == 0 && age > unscheduledMaxAge)
	if !b.Overdue {
		return b
	}

	remedy := "dht status --clear-backup"
	if late >= 0 && (len(schedules) > 1 || schedules[late].Repository != fsm.UnnamedRepository) {
		r := b.Repositories[late]
		b.Summary = "the last restore point in " + r.Name + " is " + english.Duration(time.Since(r.At)) + " old"
		if len(schedules) > 1 {
			remedy += " " + shell.Quote(r.Name)
		}
	}
	b.Summary = "backups are overdue: " + b.Summary + "; check the log of dht backup; " +
		"if you stopped that backup on purpose, clear this warning: " + remedy
	return b
}
