package router

import (
	"errors"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// knownCommit is the newest commit sequence that this node has seen for one partition. It bounds how far back a
// primary has to look to deduplicate a retried write.
//
// Every write carries it as Op.MadeAfter, which says "this write is none of the entries up to here". After a
// failover the write is retried at the new primary, which looks for its ID in the log. The log is truncated, so
// the primary can rule out a duplicate only if the log reaches back to MadeAfter. For example, a log with the
// entries 900 to 1200 is enough for MadeAfter 950, but not for MadeAfter 100.
//
// So the sequence must be recent even on a node that rarely writes. It comes with each response to a write, and
// primaries also broadcast the commit sequences of their partitions (replica.Commits).
//
// A read-only transaction also sends the sequence, to avoid its validation round (txn.KnownCommit). A sequence of an
// earlier term is good enough for a write, but not for such a read.
type knownCommit struct {
	mu     sync.Mutex
	newest commitReport
}

// commitReport is a commit sequence that a primary has reported.
type commitReport struct {
	resetAt partition.RingVersion // ring version at which the log was last reset or rolled back (Row.LostAt)
	term    partition.Term        // the reporting primary's term; 0 if it is not known
	seq     partition.Seq
}

// reportBy returns the report of seq by the primary that row names.
func reportBy(row *partition.Row, seq partition.Seq) commitReport {
	return commitReport{resetAt: row.LostAt(), term: row.Term, seq: seq}
}

// get returns the newest report since the partition's log was reset at ring version resetAt, or the zero report.
func (k *knownCommit) get(resetAt partition.RingVersion) commitReport {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.newest.resetAt != resetAt {
		return commitReport{}
	}
	return k.newest
}

// learn records a report, unless it is outdated. A later term may have a lower sequence, because the map does not show
// that replicas were restored from disk images.
func (k *knownCommit) learn(r commitReport) {
	k.mu.Lock()
	defer k.mu.Unlock()
	hasAdvanced := r.term > k.newest.term || r.seq > k.newest.seq
	if r.resetAt > k.newest.resetAt || (r.resetAt == k.newest.resetAt && hasAdvanced) {
		k.newest = r
	}
}

// replace records a report even if it seems outdated.
func (k *knownCommit) replace(r commitReport) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.newest = r
}

// commitInTerm returns the newest commit that the partition's current primary has reported. Its Seq is 0 if there is none.
func (routes *Routes) commitInTerm(p partition.ID) txn.KnownCommit {
	row := &routes.Rows[p]
	primary, _ := routes.Peer(row.Primary) // a restart begins a new term, so a term has one incarnation
	known := txn.KnownCommit{Term: row.Term, Incarnation: primary.Incarnation}
	if report := routes.commits[p].get(row.LostAt()); report.term == row.Term {
		known.Seq = report.seq
	}
	return known
}

// learnFromRead records the commit sequence in the response to an optimistic read. Without this, a node that has missed
// a broadcast would need two rounds until the partition's next write.
func (routes *Routes) learnFromRead(l *txn.OptimisticRead) {
	if l.Commit == l.Known {
		return
	}
	p := routes.PartitionOf(l.Key)
	if l.Commit.HasSamePrimary(routes.commitInTerm(p)) {
		routes.commits[p].learn(reportBy(&routes.Rows[p], l.Commit.Seq))
	}
}

// learnFrom records the commit sequence in the response to a write. A primary responds only in the write's own term.
func (routes *Routes) learnFrom(p partition.ID, out *partition.Outcome, err error) {
	report := reportBy(&routes.Rows[p], out.Commit)
	switch {
	case err == nil:
		routes.commits[p].learn(report)
	case errors.Is(err, partition.ErrOldID): // the known sequence was rejected, possibly for being too high
		routes.commits[p].replace(report)
	}
}

// LearnCommit records the commit sequence that a primary has broadcast for a partition. ringVersion is that of the
// primary's map. The report is ignored if the partition has been reset since.
func (r *Router) LearnCommit(from partition.NodeID, p partition.ID, ringVersion partition.RingVersion, seq partition.Seq) {
	routes := r.routes.Load()
	if int(p) >= len(routes.commits) || ringVersion < routes.Rows[p].LostAt() {
		return
	}

	// A term is numbered with the ring version at which it began, and lasts at least until this node's version.
	row := &routes.Rows[p]
	isInTerm := from == row.Primary && partition.RingVersion(row.Term) <= ringVersion && ringVersion <= routes.Version
	report := reportBy(row, seq)
	if !isInTerm {
		report.term = 0
	}
	routes.commits[p].learn(report)
}
