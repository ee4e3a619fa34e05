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

// Incremental backups record a few backup marks a day in Raft's state. A mark (fsm.BackupMark) has a random ID, a time
// and a ring version, and serves two purposes:
//
//   - While the newest mark is recent, all nodes keep journals of changed keys, including nodes that start or join
//     later.
//   - A mark proves that an earlier backup's position belongs to the cluster's current history. See txn.CutPosition.

const (
	// journalLifetime is how long nodes keep their journals of changed keys after the newest fsm.BackupMark. It allows
	// for weekly backups.
	journalLifetime = 8 * 24 * time.Hour
	// A backup adds a new mark if the newest mark is at least markInterval old.
	markInterval = 12 * time.Hour
	// markTimeout is how long a backup waits for Raft to record a mark. The backup then continues without the mark,
	// because backups matter most when the quorum is lost.
	markTimeout = 10 * time.Second
)

// OpenIncrement opens a cut (a consistent view of all partitions) for a backup. since is the position of the previous
// backup, or empty for a full backup. If that position is unusable, the result's WhyFull says why.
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
		increment.WhyFull = "the earlier backup's position is corrupt, or from a newer release"
	case earlier.Cluster != position.Cluster || len(earlier.Last) != len(position.Last):
		increment.WhyFull = "the earlier backup is from another cluster"
	case earlier.Mark == 0:
		increment.WhyFull = "the earlier backup was made without a Raft quorum"
	case !mb.hasMark(earlier.Mark) && !failpoint.On(failpoint.TrustPositions):
		increment.WhyFull, increment.RolledBack = mb.explainMissingMark(earlier)
	default:
		increment.Since = earlier.Last
	}
	return increment, nil
}

// explainMissingMark says why Raft's state lacks the mark that an earlier backup recorded there. Marks are evicted
// oldest first, so if an older mark still exists, the cluster must have been rolled back.
func (mb *Member) explainMissingMark(earlier txn.CutPosition) (why string, rolledBack bool) {
	marks := mb.Raft.BackupMarks()
	if len(marks) > 0 && marks[0].Version < earlier.BegunAt() {
		return txn.WhyRolledBack, true
	}
	return "the cluster no longer has a record of the earlier backup, or was rolled back to before it", false
}

// markFor returns the ID of a backup mark applied at ring version begunAt or later, or 0 if there is none. It first
// proposes a new mark if the newest one predates begunAt, or is at least markInterval old.
func (mb *Member) markFor(ctx context.Context, begunAt partition.RingVersion) uint64 {
	mark, age := mb.newestMark()
	if mark.Version < begunAt || age.Abs() >= markInterval {
		ctx, cancel := context.WithTimeout(ctx, markTimeout)
		defer cancel()
		now := partition.Timestamp(mb.cfg.Host.TrustedWallClock().UnixMicro())
		if err := mb.Raft.AddBackupMark(ctx, rand.Uint64()|1, now); err != nil {
			mb.Log.Warn("cannot record a backup in Raft: the next backup may have to be a full backup", "error", err)
		}
		mark, _ = mb.newestMark()
	}

	if mark.Version < begunAt {
		return 0
	}
	return mark.ID
}

// newestMark returns the newest backup mark and its age. Without marks, it returns a zero mark that counts as expired.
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

// isBackedUp reports whether a recent backup requires change journals. It implements host.Config.IsBackedUp.
func (mb *Member) isBackedUp() bool {
	_, age := mb.newestMark()
	return age < journalLifetime
}
