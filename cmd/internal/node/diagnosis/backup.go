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
	// backupGrace is added to two intervals, so that neither one failed point nor a restart makes backups overdue.
	backupGrace = 15 * time.Minute
	// unscheduledMaxAge is for backups that name no interval. It suits a nightly job.
	unscheduledMaxAge = 36 * time.Hour
)

// Backup returns the state of the backups, or nil if the cluster expects none. Each schedule is judged by itself. Beside
// them, a backup without a schedule counts as a one-off, which is never overdue.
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
	b.Summary = "backups are overdue: " + b.Summary + "; read the log of dht backup, or if you have ended it on purpose: " + remedy
	return b
}
