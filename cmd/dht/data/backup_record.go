package data

import (
	"context"
	"encoding/json"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/cmd/internal/status"
)

// recordTimeout keeps a cluster without a quorum from holding up the next point.
const recordTimeout = 10 * time.Second

// record tells the cluster of the point. The backup of a prefix does not, or it would hide that the others have stopped.
func (r *repositoryBackup) record(ctx context.Context, added repository.Added) {
	if added.HasOlderNode || r.prefix != "" {
		return
	}
	limited, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	err := r.client.RecordBackupOf(limited, cli.RepositoryName(r.location), added.Time, r.every)
	if err != nil && ctx.Err() == nil {
		r.Warnf("warning: the point is saved, but 'dht status' may not show it: %s", cli.DescribeError(err, false))
	}

	startsSchedule := r.every != 0 && added.Previous.IsZero()
	if err == nil && startsSchedule {
		r.nameOtherSchedules(limited)
	}
}

// nameOtherSchedules says how to end the alert for the repositories that a new one may replace, as with a folder for each
// month. Only the user knows whether it does.
func (r *repositoryBackup) nameOtherSchedules(ctx context.Context) {
	var cluster status.Status
	text, err := r.client.Status(ctx)
	if err != nil || json.Unmarshal(text, &cluster) != nil || cluster.Backup == nil {
		return // a backup needs no permission for the status, and the alert gives the same advice
	}

	for _, other := range cluster.Backup.Repositories {
		if other.Name != cli.RepositoryName(r.location) {
			r.Warnf("the cluster also expects points in another repository, and reports them as overdue if they stop. "+
				"If this one replaces it, run: dht status --clear-backup %s", shell.Quote(other.Name))
		}
	}
}
