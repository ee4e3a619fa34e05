package host

import (
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// A client with a checkpoint has a partition's log up to the last write with a timestamp at or below it. An import
// proves nothing of the kind: it keeps an old timestamp, however late it was appended. For the same reason the log's
// highest timestamp does not show that nothing has changed.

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
	write := cf.lastWrites.get(p, row.Term)
	if write.id.Seq != log.Commit || write.stamp > checkpoint {
		write, err = cf.findWrite(p, log, checkpoint)
		if err != nil {
			return 0, false, err
		}
		if write.id.Seq == log.Commit {
			cf.lastWrites.set(p, row.Term, write)
		}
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

// lastWrites remembers for each partition a write that was found at the end of its log. Clients resume in crowds, and
// only the first one reads the store for the partitions that have not changed.
type lastWrites struct {
	mu     sync.Mutex
	writes map[partition.ID]writeInTerm
}

// writeInTerm holds for one term of this node as primary. Between two terms the log may have been replaced.
type writeInTerm struct {
	loggedWrite
	term partition.Term
}

func (l *lastWrites) get(p partition.ID, term partition.Term) loggedWrite {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.writes[p]
	if w.term != term {
		return loggedWrite{}
	}
	return w.loggedWrite
}

func (l *lastWrites) set(p partition.ID, term partition.Term, w loggedWrite) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writes == nil {
		l.writes = make(map[partition.ID]writeInTerm)
	}
	l.writes[p] = writeInTerm{w, term}
}
