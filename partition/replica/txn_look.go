package replica

import (
	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/txn"
)

// This file is the primary's side of a transaction that reads without locks. Package txn has the argument.

// Look sets l.AtRest. In a first look it also sets l.Since, and the caller reads the key from the store afterwards. That
// read needs no check of its own, because the second look covers it.
func (n *Node) Look(l *txn.Look, now health.Instant) {
	n.setTime(now)
	n.usedAt = n.now
	l.AtRest = false
	if !n.up || txn.IsHidden(l.Key) {
		return
	}

	p, err := n.servingPrimary(partition.Of(l.Key, len(n.replicas)), l.Since.Term)
	if err != nil {
		return
	}
	if l.IsFirst() {
		l.Since = partition.EntryID{Term: p.row.Term, Seq: p.log.Last.Seq}
	}
	l.AtRest = p.isAtRest(l)
}

// isAtRest reports whether a key has had no entry since the first look, and a plain read would return it at once (T13).
func (p *primary) isAtRest(l *txn.Look) bool {
	lock := p.locks[string(l.Key)]
	if lock != nil && lock.blocksReads() {
		return false
	}

	if l.Expires != 0 {
		now := p.node.Time(p.node.now)
		if now == 0 || now >= l.Expires {
			return false
		}
	}
	return p.checkRead(l.Key) == nil && !p.recent.mayHave(l.Key, l.Since.Seq, p.log.Last.Seq)
}

// recentEntries is how many entries a partition may get between two looks. At 10,000 a second, these last for 12 ms.
const recentEntries = 128

// recentKeys is a ring with the hashed keys of a term's newest entries. By it, a second look needs no read of the store,
// and writes of other keys do not disturb it.
type recentKeys [recentEntries]uint32

func (r *recentKeys) add(key []byte, seq partition.Seq) { r[seq%recentEntries] = recentHash(key) }

// mayHave reports whether an entry in (after, last] may have the key. last is the newest entry that was added.
func (r *recentKeys) mayHave(key []byte, after, last partition.Seq) bool {
	if after == last {
		return false
	}
	if last-after > recentEntries {
		return true
	}

	hash := recentHash(key)
	for seq := after + 1; seq <= last; seq++ {
		if r[seq%recentEntries] == hash {
			return true
		}
	}
	return false
}

// recentHash takes the upper bits, because the keys of a partition agree in the lowest.
func recentHash(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> 32) }
