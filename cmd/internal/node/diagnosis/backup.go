package diagnosis

import (
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
)

const (
	// backupGrace is added to two intervals, so that neither one failed point nor a restart makes backups overdue.
	backupGrace = 15 * time.Minute
	// unscheduledMaxAge is for backups that name no interval. It suits a nightly job.
	unscheduledMaxAge = 36 * time.Hour
)

// Backup returns the state of the backups, or nil if the cluster expects none.
func Backup(last fsm.LastBackup) *status.Backup {
	if last.UnixMilli == 0 {
		return nil
	}
	maxAge := unscheduledMaxAge
	if last.Every > 0 {
		maxAge = 2*last.Every + backupGrace
	}
	at := time.UnixMilli(last.UnixMilli).UTC()
	age := max(0, time.Since(at))
	b := &status.Backup{At: at, AgeSeconds: age.Seconds(), Overdue: age > maxAge}
	b.Summary = "the last restore point is " + english.Duration(age) + " old"
	if b.Overdue {
		b.Summary = "backups are overdue: " + b.Summary + "; read the log of dht backup, or if you have ended it on purpose: dht status --clear-backup"
	}
	return b
}
