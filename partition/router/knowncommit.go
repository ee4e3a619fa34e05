package router

import (
	"errors"
	"sync"

	"pipelinedht/partition"
)

// knownCommit is the highest commit sequence that this node knows of one partition.
//
// Every write from this node carries it as Op.MadeAfter, which says "this write is none of the entries up to
// there". If the primary dies, the write is sent again to the next primary, which looks for the write's ID in
// its log. The log has only the last few hundred entries. So the new primary can exclude a duplicate only if
// its log reaches back to MadeAfter. Example: a log with the entries 900 to 1200 is enough for a write with
// MadeAfter 950, but not for one with MadeAfter 100.
//
// So the sequence must be recent even if this node writes rarely. It comes with the answers to writes. In
// addition, each primary tells all nodes the commit sequences of its partitions (replica.Commits).
type knownCommit struct {
	mu      sync.Mutex
	resetAt partition.Version // Row.LostAt: at that ring version the partition's sequences went back
	seq     partition.Seq
}

// get returns the highest known sequence since the partition was reset at resetAt.
func (k *knownCommit) get(resetAt partition.Version) partition.Seq {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.resetAt != resetAt {
		return 0
	}
	return k.seq
}

// learn notes a sequence of the partition, as it is since resetAt.
func (k *knownCommit) learn(resetAt partition.Version, seq partition.Seq) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case resetAt > k.resetAt:
		k.resetAt, k.seq = resetAt, seq
	case resetAt == k.resetAt:
		k.seq = max(k.seq, seq)
	}
}

// learnFrom notes the commit sequence that came with the end of a write.
func (routes *Routes) learnFrom(p partition.ID, out *partition.Outcome, err error) {
	if err == nil || errors.Is(err, partition.ErrOldID) {
		routes.commits[p].learn(routes.Table[p].LostAt(), out.Commit)
	}
}

// LearnCommit notes the commit sequence that a primary reports for a partition. by is the version of the
// primary's map. If the partition was reset after that version, the report is ignored.
func (r *Router) LearnCommit(p partition.ID, ringVersion partition.Version, seq partition.Seq) {
	routes := r.routes.Load()
	if int(p) >= len(routes.commits) {
		return
	}
	if resetAt := routes.Table[p].LostAt(); resetAt <= ringVersion {
		routes.commits[p].learn(resetAt, seq)
	}
}
