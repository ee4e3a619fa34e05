package replica

import (
	"slices"

	"pipelinedht/partition"
)

// Removal
//
// If the map has no place for a copy, the copy is not deleted at once. Its primary may have proposed to take
// it into the in-sync set, and that change may still be applied. So the holder asks the primary. The primary
// answers with Drop if it has proposed nothing that names the copy. It makes no such proposal later, until a
// newer map gives the holder a place again. A Drop that arrives after that has no effect, because it repeats
// the ring version of a detachment that is over.

// requestDrop asks the primary whether the copy can be deleted.
func (r *localReplica) requestDrop() {
	n := r.node
	if slices.Contains(r.row.Former, n.cfg.Self) || r.row.GivenUp == n.cfg.Self {
		return // the partition may have to continue from this replica, or it has the only copy of some writes
	}
	if r.dropRequestedAt == 0 || n.now.Sub(r.dropRequestedAt) >= n.cfg.ResendInterval {
		r.dropRequestedAt = n.now
		n.out.send(r.row.Primary, partition.Small, &Detached{Partition: r.id, Term: r.row.Term, Since: r.detachedAt})
	}
}

func (p *primary) onDetached(from partition.NodeID, m *Detached) {
	if p.phase == serving && !p.row.HasCopy(from) && !p.proposed.includes(from) && p.node.m.Version >= m.Since {
		p.node.out.send(from, partition.Small, &Drop{Partition: p.id, Term: p.row.Term, Since: m.Since, Log: p.log.History()})
	}
}

func (r *localReplica) onDrop(m *Drop) {
	if r.detachedAt != 0 && r.detachedAt == m.Since && !r.holdForRescue(&m.Log) {
		r.node.replicas[r.id] = nil
		r.node.deleteStored(r.id)
	}
}

// deleteStored starts the deletion of a partition's stored copy. A new copy in its place reports its state
// only after the deletion, because a crash before that would bring the old copy back.
func (n *Node) deleteStored(id partition.ID) {
	n.pendingDeletes[id]++
	n.out.write(Write{Partition: id, Drop: true})
}

// onDeleted notes that a deletion is durable.
func (n *Node) onDeleted(id partition.ID) {
	if n.pendingDeletes[id]--; n.pendingDeletes[id] == 0 {
		delete(n.pendingDeletes, id)
	}
	if r := n.replica(id); r != nil && r.unstored > 0 {
		r.writeDone()
	}
}
