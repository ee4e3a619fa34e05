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
)

// backupResolution is how far the recorded restore point may lag, so that frequent points do not fill the Raft log.
const backupResolution = 30 * time.Second

// RecordBackup implements httpapi.BackupRecorder.
func (n *Node) RecordBackup(ctx context.Context, at time.Time, every time.Duration) error {
	// Any reader may call this. In Raft's queue, many calls would delay the failovers that this node proposes.
	select {
	case n.backupLock <- struct{}{}:
		defer func() { <-n.backupLock }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(ctx))
	}
	mbr, err := n.backupMember(ctx)
	if err != nil {
		return err
	}
	now, last := time.Now().UnixMilli(), mbr.Raft.LastBackup()
	// A time in the future would silence the alert. So would a backup by hand, if it erased the schedule.
	next := fsm.LastBackup{UnixMilli: min(at.UnixMilli(), now), Every: cmp.Or(every, last.Every)}
	isNewer := next.UnixMilli >= last.UnixMilli+backupResolution.Milliseconds()
	wasClockWrong := last.UnixMilli > now+backupResolution.Milliseconds()
	if !wasClockWrong {
		next.UnixMilli = max(next.UnixMilli, last.UnixMilli) // a slow backup may report after a later one
	}
	if isNewer || wasClockWrong || next.Every != last.Every {
		return n.proposeLastBackup(ctx, mbr, next)
	}
	return nil
}

// ForgetBackup implements httpapi.BackupRecorder.
func (n *Node) ForgetBackup(ctx context.Context) error {
	mbr, err := n.backupMember(ctx)
	if err != nil {
		return err
	}
	return n.proposeLastBackup(ctx, mbr, fsm.LastBackup{})
}

// backupMember returns the current membership, if its cluster can record backups.
func (n *Node) backupMember(ctx context.Context) (*member.Member, error) {
	mbr, err := n.table.enter(ctx, nil)
	if err != nil {
		return nil, err
	}
	n.gate.leave() // this node may join or leave meanwhile
	return mbr, mbr.Raft.Map().CheckLevel(partition.IncrementLevel)
}

func (n *Node) proposeLastBackup(ctx context.Context, mbr *member.Member, last fsm.LastBackup) error {
	ctx, cancel := n.changes.whileQuorum(ctx)
	defer cancel()
	ctx, cancel = mbr.WhileMember(ctx)
	defer cancel()
	err := mbr.Raft.Propose(ctx, &last)
	if _, ok := errors.AsType[fsm.Refusal](err); ok {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	return err
}
