package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// backupResolution is how far the recorded restore point may lag, so that frequent points do not fill the Raft log.
const backupResolution = 30 * time.Second

// RecordBackup implements httpapi.BackupRecorder.
func (n *Node) RecordBackup(ctx context.Context, at time.Time, every time.Duration) error {
	return n.RecordBackupOf(ctx, fsm.UnnamedRepository, "", at, every)
}

// RecordBackupOf records a restore point that a client has added to a named repository.
func (n *Node) RecordBackupOf(ctx context.Context, repository, client string, at time.Time, every time.Duration) error {
	// Allow one call at a time. Any client with read access may call this, and many queued proposals would delay this
	// node's failovers.
	select {
	case n.backupLock <- struct{}{}:
		defer func() { <-n.backupLock }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(ctx))
	}
	mbr, err := n.table.memberForBackup(ctx)
	if err != nil {
		return err
	}

	schedule, isScheduled := mbr.Raft.BackupSchedule(repository)
	hasOwnRecord := repository != fsm.UnnamedRepository && (isScheduled || every != 0)
	last := mbr.Raft.LastBackup()
	if hasOwnRecord {
		last = schedule.LastBackup
	}
	next, shouldRecord := advanceBackup(last, at, every)
	if !shouldRecord {
		return nil
	}

	return n.proposeBackup(ctx, mbr, func(ctx context.Context) error {
		if hasOwnRecord {
			return mbr.Raft.Propose(ctx, &fsm.BackupSchedule{Repository: repository, Owner: client, LastBackup: next})
		}
		return mbr.Raft.Propose(ctx, &next)
	})
}

// advanceBackup returns the record updated for a new restore point, and whether the change justifies a Raft entry.
func advanceBackup(last fsm.LastBackup, at time.Time, every time.Duration) (next fsm.LastBackup, shouldRecord bool) {
	now := time.Now().UnixMilli()
	// Cap the time at the present, and keep the old interval if a manual backup gives none. A future time or an erased
	// interval would silence the overdue alert.
	next = fsm.LastBackup{UnixMilli: min(at.UnixMilli(), now), Every: cmp.Or(every, last.Every)}
	isNewer := next.UnixMilli >= last.UnixMilli+backupResolution.Milliseconds()
	wasClockWrong := last.UnixMilli > now+backupResolution.Milliseconds()
	if !wasClockWrong {
		next.UnixMilli = max(next.UnixMilli, last.UnixMilli) // a slow backup may report after a later one
	}
	return next, isNewer || wasClockWrong || next.Every != last.Every
}

// ForgetBackup implements httpapi.BackupRecorder.
func (n *Node) ForgetBackup(ctx context.Context) error {
	mbr, err := n.table.memberForBackup(ctx)
	if err != nil {
		return err
	}
	return n.proposeBackup(ctx, mbr, func(ctx context.Context) error { return mbr.Raft.Propose(ctx, &fsm.LastBackup{}) })
}

// ForgetBackupOf stops expecting backups in one repository. The nodes keep their journals of changed keys, because
// incremental backups to other repositories may need them.
func (n *Node) ForgetBackupOf(ctx context.Context, repository string) error {
	mbr, err := n.table.memberForBackup(ctx)
	if err != nil {
		return err
	}
	if _, ok := mbr.Raft.BackupSchedule(repository); !ok {
		return fmt.Errorf("%w: no backups are expected in %q: dht status -o json lists the repositories", admin.ErrConflict, repository)
	}

	drop := &fsm.DropBackupSchedule{Repository: repository}
	return n.proposeBackup(ctx, mbr, func(ctx context.Context) error { return mbr.Raft.Propose(ctx, drop) })
}

// proposeBackup calls propose, cancels it if the quorum or the membership is lost, and converts an fsm.Refusal into an
// error for clients.
func (n *Node) proposeBackup(ctx context.Context, mbr *member.Member, propose func(context.Context) error) error {
	ctx, cancel := n.changes.whileQuorum(ctx)
	defer cancel()
	ctx, cancel = mbr.WhileMember(ctx)
	defer cancel()

	err := propose(ctx)
	if errors.Is(err, fsm.ErrTooManySchedules) {
		return fmt.Errorf("%w: %w", admin.ErrConflict, err)
	}
	if _, ok := errors.AsType[fsm.Refusal](err); ok {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	return err
}
