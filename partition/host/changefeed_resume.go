package host

import (
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// A client resumes a changefeed from a checkpoint, which is a timestamp. The client has seen a partition's log up to
// the last write with a timestamp at or below the checkpoint.
//
// Imports (such as renewals, expiries and restores) cannot locate a checkpoint, because they keep an old timestamp
// however late they are appended. For the same reason, the log's highest timestamp does not prove that nothing has
// changed. If a trimmed log holds only imports, a resuming client therefore receives all watched keys of the partition
// again.

// firstResumeSpan is the number of log records that findWrite reads first. Reading them costs about as much as the
// seek.
const firstResumeSpan = 8

// loggedWrite identifies a committed log entry that is not an import.
type loggedWrite struct {
	id    partition.EntryID
	stamp partition.Timestamp
}

// resumePoint returns the sequence up to which a client with the given checkpoint has seen a partition's log. covered
// is false if the log no longer reaches back that far.
func (cf *changefeeds) resumePoint(
	p partition.ID, row *partition.Row, log *partition.Position, checkpoint partition.Timestamp,
) (after partition.Seq, covered bool, err error) {
	last := cf.lastSearches.get(p)
	write := last.found
	if last.term != row.Term || !last.isValidFor(log, checkpoint) {
		write, err = cf.findWrite(p, log, checkpoint)
		if err != nil {
			return 0, false, err
		}
		cf.lastSearches.set(p, logSearch{term: row.Term, checkpoint: checkpoint, found: write})
	}

	if write.id.Seq == 0 {
		// A log that still has its first entry covers everything, unless an operator discarded earlier data.
		return 0, log.LogStart == 1 && row.LostAt() == 0, nil
	}
	// If the partition lost data after this write, the client may have received entries that the log no longer has.
	return write.id.Seq, write.id.Term >= partition.Term(row.LostAt()), nil
}

// findWrite returns the last write at or below a checkpoint, or zero if the log has none. It searches backwards in
// doubling spans, so the cost depends on the entries appended since the checkpoint, not on the length of the log.
func (cf *changefeeds) findWrite(p partition.ID, log *partition.Position, checkpoint partition.Timestamp) (loggedWrite, error) {
	var found loggedWrite
	upto := log.Commit
	for span := partition.Seq(firstResumeSpan); upto >= log.LogStart && found.id.Seq == 0; span *= 2 {
		after := upto - min(span, upto+1-log.LogStart)
		err := cf.readLog(p, after, upto, func(rec partition.LogRecord) {
			isWrite := !rec.KeepsTimestamp || failpoint.On(failpoint.ResumeAtImport)
			if isWrite && rec.Timestamp <= checkpoint {
				found = loggedWrite{id: rec.ID, stamp: rec.Timestamp}
			}
		})
		if err != nil {
			return loggedWrite{}, err
		}
		upto = after
	}
	return found, nil
}

// logSearch is a cached result of findWrite. It is valid for one term only, because the log may be replaced between
// terms.
type logSearch struct {
	term       partition.Term
	checkpoint partition.Timestamp
	found      loggedWrite
}

// isValidFor reports whether findWrite would still return s.found for checkpoint. The result can be reused because a
// checkpoint is a closed timestamp: no later commit adds a write at or below it.
func (s *logSearch) isValidFor(log *partition.Position, checkpoint partition.Timestamp) bool {
	seq := s.found.id.Seq
	isTrimmed := seq != 0 && seq < log.LogStart
	isStillLast := seq == log.Commit && s.found.stamp <= checkpoint
	return !isTrimmed && (isStillLast || checkpoint == s.checkpoint)
}

// lastSearches caches the latest logSearch of each partition. Many clients tend to resume at once, mostly from the same
// checkpoint.
type lastSearches struct {
	mu          sync.Mutex
	byPartition map[partition.ID]logSearch
}

func (l *lastSearches) get(p partition.ID) logSearch {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byPartition[p]
}

func (l *lastSearches) set(p partition.ID, s logSearch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byPartition == nil {
		l.byPartition = make(map[partition.ID]logSearch)
	}
	l.byPartition[p] = s
}
