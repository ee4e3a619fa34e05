package host

import (
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// A client with a checkpoint has a partition's log up to the last write with a timestamp at or below it. An import
// proves nothing of the kind: it keeps an old timestamp, however late it was appended. For the same reason the log's
// highest timestamp does not show that nothing has changed. So if a trimmed log holds only imports, such as renewals,
// expiries and restores, a client that resumes gets the partition's watched keys again.

// firstResumeSpan is how many records the search for a checkpoint reads first. They cost about as much as the seek.
const firstResumeSpan = 8

// loggedWrite is a committed entry that is no import.
type loggedWrite struct {
	id    partition.EntryID
	stamp partition.Stamp
}

// resumePoint returns the entry up to which a client with a checkpoint has a partition's log. covered is false if the
// log does not reach back to there.
func (cf *changefeeds) resumePoint(
	p partition.ID, row *partition.Row, log *partition.Position, checkpoint partition.Stamp,
) (after partition.Seq, covered bool, err error) {
	last := cf.lastSearches.get(p)
	write := last.found
	if last.term != row.Term || !last.answers(log, checkpoint) {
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
	// After a rollback the client may have been sent later entries, which the log no longer has.
	return write.id.Seq, write.id.Term >= partition.Term(row.LostAt()), nil
}

// findWrite returns the last write at or below a checkpoint, or zero if the log has none. It searches from the end in
// spans that double, so its cost follows what was appended since, and not the length of the log.
func (cf *changefeeds) findWrite(p partition.ID, log *partition.Position, checkpoint partition.Stamp) (loggedWrite, error) {
	var found loggedWrite
	upto := log.Commit
	for span := partition.Seq(firstResumeSpan); upto >= log.LogStart && found.id.Seq == 0; span *= 2 {
		after := upto - min(span, upto+1-log.LogStart)
		err := cf.readLog(p, after, upto, func(rec partition.LogRecord) {
			isWrite := !rec.Import || failpoint.On(failpoint.ResumeAtImport)
			if isWrite && rec.Stamp <= checkpoint {
				found = loggedWrite{id: rec.ID, stamp: rec.Stamp}
			}
		})
		if err != nil {
			return loggedWrite{}, err
		}
		upto = after
	}
	return found, nil
}

// logSearch is a call of findWrite. It holds for one term, because between two the log may have been replaced.
type logSearch struct {
	term       partition.Term
	checkpoint partition.Stamp
	found      loggedWrite
}

// answers reports whether a search for a checkpoint would find the same write now. No write at or below a checkpoint is
// committed after it.
func (s *logSearch) answers(log *partition.Position, checkpoint partition.Stamp) bool {
	seq := s.found.id.Seq
	isTrimmed := seq != 0 && seq < log.LogStart
	isStillLast := seq == log.Commit && s.found.stamp <= checkpoint
	return !isTrimmed && (isStillLast || checkpoint == s.checkpoint)
}

// lastSearches remembers one search for each partition. Clients resume in crowds, mostly from the same checkpoint.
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
