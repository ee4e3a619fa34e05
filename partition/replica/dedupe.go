package replica

import (
	"slices"

	"pipelinedht/partition"
)

// Every write is carried out once
//
// A node that accepts a write from a client repeats it until it has an outcome. There are two reasons. The
// connection may break after the primary has carried the write out, while its answer is on the way. Or the
// primary may die. So each write has an operation ID, which is in the log record of its entry. A primary that
// finds the ID in its log answers with the first outcome.
//
// But a log is short. "Not in my log" can mean "never carried out" or "so long ago that its record is gone".
// Op.MadeAfter tells the two apart. It is a commit sequence that was known before the write was first sent.
// So no entry up to this sequence can be the write. Example: the log has the records from 900 to 1,200.
//
//	MadeAfter 950    The log has all later entries. If the ID is not there, the write was never done. Do it.
//	MadeAfter 700    It could have been entry 800. Refuse with ErrOldID.
//
// A first attempt that is refused did nothing. So its node makes a new ID, with the commit sequence that came
// with the refusal, and tries again. A repeated attempt that is refused ends with "outcome unknown", 504. To
// make that rare,
//
//   - a log keeps all records of the last 2 s, so a known commit sequence may be as old as that
//     (localReplica.trim);
//   - a primary tells all peers, four times a second, which partitions have committed some more entries
//     (Commits). Otherwise a node that last wrote to a partition an hour ago would send an old MadeAfter with
//     its next write.
//
// A primary remembers the operations of its own term (done). That is enough for a first attempt, because it
// names the term in which it was sent, and the primary serves only the present term. A repeated attempt may
// have been carried out by an earlier primary, so the log is read once for it (JobLog).
//
// There is one more case. A repeated attempt was answered with "no change", for example because a condition
// did not hold, and then an earlier attempt arrives late. The late attempt must not be carried out: see
// unchanged.

// dedupe remembers the operations of a primary's newest entries, as far back as the log goes.
type dedupe struct {
	from partition.Seq // entries up to here are not known
	ops  []executedOp  // of the entries from+1, from+2, ...
	// highest has the highest counter in ops, or before. An operation with a higher one is new and needs no
	// search.
	highest map[origin]uint64
	loading bool // the log is being read
	// unchanged are the repeated attempts that were answered without an entry.
	unchanged map[partition.OpID]unchangedAttempt
}

// executedOp is what dedupe keeps of an entry: 48 bytes.
type executedOp struct {
	id      partition.OpID
	stamp   partition.Stamp
	sum     int64
	kind    partition.EntryKind
	existed bool
}

// origin is who made an operation ID.
type origin struct {
	node        partition.NodeID
	incarnation partition.Incarnation
}

// unchangedAttempt is an attempt. No earlier attempt may be carried out after it.
type unchangedAttempt struct {
	attempt int
	last    partition.Seq // newest entry at that time
}

// newDedupe returns a dedupe for a term whose first entry comes after last.
func newDedupe(last partition.Seq) dedupe {
	return dedupe{from: last, highest: make(map[origin]uint64), unchanged: make(map[partition.OpID]unchangedAttempt)}
}

func (d *dedupe) remember(r *partition.LogRecord) executedOp {
	o := origin{r.Op.Node, r.Op.Incarnation}
	d.highest[o] = max(d.highest[o], r.Op.Counter)
	return executedOp{id: r.Op, stamp: r.Stamp, sum: r.Sum, kind: r.Kind, existed: r.Existed}
}

// add adds the entry after the last one.
func (d *dedupe) add(r *partition.LogRecord) { d.ops = append(d.ops, d.remember(r)) }

// find returns the sequence of the entry that an operation made, and its outcome.
func (d *dedupe) find(op *partition.Op, commit partition.Seq) (partition.Seq, partition.Outcome, bool) {
	if op.ID.Counter == 0 || op.ID.Counter > d.highest[origin{op.ID.Node, op.ID.Incarnation}] {
		return 0, partition.Outcome{}, false
	}
	for i, done := range slices.Backward(d.ops) {
		seq := d.from + partition.Seq(i) + 1
		if seq <= op.MadeAfter {
			break
		}
		if done.id == op.ID {
			r := partition.LogRecord{Stamp: done.stamp, Sum: done.sum, Kind: done.kind, Existed: done.existed}
			return seq, outcomeOf(&r, commit), true
		}
	}
	return 0, partition.Outcome{}, false
}

// verdict says what the primary must do with an operation that find does not know.
type verdict uint8

const (
	isNew     verdict = iota // it was never carried out
	isLate                   // a later attempt was answered: ignore this one
	isTooOld                 // it is not possible to know
	isUnknown                // the log can tell, once it is read
)

// verdict returns the verdict on an operation that find does not know; the log begins at logStart.
func (d *dedupe) verdict(op *partition.Op, logStart partition.Seq) verdict {
	later, ok := d.unchanged[op.ID]
	switch {
	case ok && op.Attempt < later.attempt:
		return isLate
	case op.MadeAfter+1 < logStart:
		return isTooOld
	case op.Attempt > 1 && op.MadeAfter < d.from:
		return isUnknown
	}
	return isNew
}

// recordUnchanged notes that an attempt was answered without an entry. last is the newest entry.
func (d *dedupe) recordUnchanged(op *partition.Op, last partition.Seq) {
	if op.Attempt > 1 { // there is no attempt before the first one
		d.unchanged[op.ID] = unchangedAttempt{op.Attempt, last}
	}
}

// load adds the records of the log that come before the first known one.
func (d *dedupe) load(records []partition.LogRecord) {
	d.loading = false
	n := 0
	for n < len(records) && records[n].ID.Seq <= d.from {
		n++
	}
	if n == 0 || records[n-1].ID.Seq != d.from { // some between them were cut meanwhile
		return
	}
	older := make([]executedOp, 0, n+len(d.ops))
	for i := range records[:n] {
		done := d.remember(&records[i])
		if Failpoint(forgetSums) {
			done.sum = 0
		}
		older = append(older, done)
	}
	d.ops = append(older, d.ops...)
	d.from = records[0].ID.Seq - 1
}

// trim forgets the operations that are not in the log any more after it is cut up to upto.
func (d *dedupe) trim(upto partition.Seq) {
	if upto > d.from {
		rest := d.ops[upto-d.from:]
		// The log is cut again when it has half as many records again.
		d.ops = append(make([]executedOp, 0, len(rest)+len(rest)/2), rest...)
		d.from = upto
	}
	for id, a := range d.unchanged {
		if a.last < upto { // MadeAfter is at most a.last, so an earlier attempt is too old
			delete(d.unchanged, id)
		}
	}
}

// outcomeOf returns the outcome of the write that made an entry.
func outcomeOf(r *partition.LogRecord, commit partition.Seq) partition.Outcome {
	out := partition.Outcome{Existed: r.Existed, Commit: commit, Sum: r.Sum}
	if r.Kind == partition.EntryPut {
		out.Stamp = r.Stamp
	}
	return out
}

// broadcastCommits tells all peers the commit sequences of partitions that have committed 16 more entries since
// the last time. That is half of the log of a new copy. If a peer may have missed a message, it tells those
// of all partitions.
func (n *Node) broadcastCommits() {
	all, threshold := n.broadcastAll, max(n.cfg.newLogRecords()/2, 1)
	n.broadcastAll = false
	var advanced []Committed
	for _, r := range n.replicas {
		if r == nil || r.primary == nil || r.primary.phase != serving {
			continue
		}
		if p := r.primary; p.log.Commit-p.broadcastCommit >= threshold || all && p.log.Commit > 0 {
			p.broadcastCommit = p.log.Commit
			advanced = append(advanced, Committed{r.id, p.log.Commit})
		}
	}
	if len(advanced) == 0 {
		return
	}
	m := &Commits{Version: n.m.Version, Partitions: advanced}
	for i := range n.m.Peers {
		if p := &n.m.Peers[i]; p.ID != n.cfg.Self && p.State != partition.Down {
			n.out.send(p.ID, partition.Small, m)
		}
	}
}
