package router

import (
	"errors"
	"sync"

	"pipelinedht/partition"
)

// knownCommit is the highest commit sequence that this node has seen for one partition. It bounds how far back a
// primary has to look to deduplicate a retried write.
//
// Every write carries it as Op.MadeAfter, which says "this write is none of the entries up to here". After a
// failover the write is retried at the new primary, which looks for its ID in the log. The log is truncated, so
// the primary can rule out a duplicate only if the log reaches back to MadeAfter. For example, a log with the
// entries 900 to 1200 is enough for MadeAfter 950, but not for MadeAfter 100.
//
// So the sequence must be recent even on a node that rarely writes. It comes with each response to a write, and
// primaries also broadcast the commit sequences of their partitions (replica.Commits).
type knownCommit struct {
	mu      sync.Mutex
	resetAt partition.Version // ring version at which the log was last reset or rolled back (Row.LostAt)
	seq     partition.Seq
}

// get returns the highest commit sequence seen since the partition's log was reset at ring version resetAt, or 0.
func (k *knownCommit) get(resetAt partition.Version) partition.Seq {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.resetAt != resetAt {
		return 0
	}
	return k.seq
}

// learn records a commit sequence. resetAt is the ring version of the last log reset before that sequence. If a later
// reset is already known, the sequence is obsolete and is ignored.
func (k *knownCommit) learn(resetAt partition.Version, seq partition.Seq) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case resetAt > k.resetAt:
		k.resetAt = resetAt
		k.seq = seq
	case resetAt == k.resetAt:
		k.seq = max(k.seq, seq)
	}
}

// learnFrom records the commit sequence in the response to a write.
func (routes *Routes) learnFrom(p partition.ID, out *partition.Outcome, err error) {
	if err == nil || errors.Is(err, partition.ErrOldID) {
		routes.commits[p].learn(routes.Table[p].LostAt(), out.Commit)
	}
}

// LearnCommit records the commit sequence that a primary has broadcast for a partition. ringVersion is that of the
// primary's map. The report is ignored if the partition has been reset since.
func (r *Router) LearnCommit(p partition.ID, ringVersion partition.Version, seq partition.Seq) {
	routes := r.routes.Load()
	if int(p) >= len(routes.commits) {
		return
	}
	resetAt := routes.Table[p].LostAt()
	if resetAt <= ringVersion {
		routes.commits[p].learn(resetAt, seq)
	}
}
