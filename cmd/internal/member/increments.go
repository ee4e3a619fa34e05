package member

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/txn"
)

// Incremental backups leave marks in Raft's state, a few a day. A mark has two jobs:
//
//   - While the newest is recent, all nodes keep change journals, also those that start or join later.
//   - It proves that a position is from this history of the cluster: see txn.CutPosition.

const (
	// journalLifetime is how long after the newest mark nodes keep journals. It allows for weekly backups.
	journalLifetime = 8 * 24 * time.Hour
	// markInterval is the age at which a backup adds a new mark.
	markInterval = 12 * time.Hour
	// markTimeout is how long a backup waits for Raft. Without a quorum it goes on, because then it is needed most.
	markTimeout = 10 * time.Second
)

// OpenIncrement opens a consistent cut, and compares it with the position of an earlier one, unless since is empty.
func (mb *Member) OpenIncrement(ctx context.Context, since string) (txn.Increment, error) {
	increment, err := mb.Host().OpenLocatedCut(ctx)
	if err != nil {
		return txn.Increment{}, err
	}

	position := &increment.Position
	position.Mark = mb.markFor(ctx, position.BegunAt())

	earlier, ok := txn.ParseCutPosition(since)
	switch {
	case since == "":
	case !ok:
		increment.WhyFull = "the earlier position is damaged, or from a newer release"
	case earlier.Cluster != position.Cluster || len(earlier.Last) != len(position.Last):
		increment.WhyFull = "the earlier backup is of another cluster"
	case earlier.Mark == 0:
		increment.WhyFull = "the earlier backup was made without a Raft quorum"
	case !mb.hasMark(earlier.Mark) && !failpoint.On(failpoint.TrustPositions):
		increment.WhyFull = mb.explainMissingMark(earlier)
	default:
		increment.Since = earlier.Last
	}
	return increment, nil
}

// explainMissingMark says why the cluster lacks the mark of an earlier position. Marks are dropped oldest first, so one
// that is older than the missing one proves a rollback.
func (mb *Member) explainMissingMark(earlier txn.CutPosition) string {
	marks := mb.Raft.BackupMarks()
	if len(marks) > 0 && marks[0].Version < earlier.BegunAt() {
		return txn.WhyRolledBack
	}
	return "the cluster has forgotten the earlier backup, or was rolled back to before it"
}

// markFor returns txn.CutPosition.Mark for that BegunAt. It adds a mark if the newest will not do.
func (mb *Member) markFor(ctx context.Context, begunAt partition.Version) uint64 {
	mark, age := mb.newestMark()
	if mark.Version < begunAt || age.Abs() >= markInterval {
		ctx, cancel := context.WithTimeout(ctx, markTimeout)
		defer cancel()
		now := partition.Stamp(mb.cfg.Host.TrustedWallClock().UnixMicro())
		if err := mb.Raft.AddBackupMark(ctx, rand.Uint64()|1, now); err != nil {
			mb.Log.Warn("cannot record a backup in Raft: the next one may be full", "error", err)
		}
		mark, _ = mb.newestMark()
	}

	if mark.Version < begunAt {
		return 0
	}
	return mark.ID
}

// newestMark returns the newest mark, or a zero one that has expired.
func (mb *Member) newestMark() (mark fsm.BackupMark, age time.Duration) {
	marks := mb.Raft.BackupMarks()
	if len(marks) == 0 {
		return mark, journalLifetime
	}
	mark = marks[len(marks)-1]
	return mark, mb.cfg.Host.TrustedWallClock().Sub(time.UnixMicro(int64(mark.At)))
}

func (mb *Member) hasMark(id uint64) bool {
	return slices.ContainsFunc(mb.Raft.BackupMarks(), func(m fsm.BackupMark) bool { return m.ID == id })
}

// isBackedUp is host.Config.IsBackedUp.
func (mb *Member) isBackedUp() bool {
	_, age := mb.newestMark()
	return age < journalLifetime
}
