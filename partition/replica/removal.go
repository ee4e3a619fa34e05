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

// askToDrop asks the primary whether the copy can be deleted.
func (r *localReplica) askToDrop() {
	n := r.node
	if slices.Contains(r.row.Former, n.cfg.Self) || r.row.GivenUp == n.cfg.Self {
		return // the partition may have to continue from this replica, or it has the only copy of some writes
	}
	if r.askedToDrop == 0 || n.now.Sub(r.askedToDrop) >= n.cfg.ResendInterval {
		r.askedToDrop = n.now
		n.out.send(r.row.Primary, partition.Small, &Detached{Partition: r.id, Term: r.row.Term, Since: r.detached})
	}
}

func (p *primary) onDetached(from partition.NodeID, m *Detached) {
	if p.phase == serving && !p.row.HasCopy(from) && !p.proposed.names(from) && p.node.m.Version >= m.Since {
		p.node.out.send(from, partition.Small, &Drop{Partition: p.id, Term: p.row.Term, Since: m.Since, Log: p.log.History()})
	}
}

func (r *localReplica) onDrop(m *Drop) {
	if r.detached != 0 && r.detached == m.Since && !r.mustStay(&m.Log) {
		r.node.replicas[r.id] = nil
		r.node.deleteStored(r.id)
	}
}

// deleteStored starts the deletion of a partition's stored copy. A new copy in its place reports its state
// only after the deletion, because a crash before that would bring the old copy back.
func (n *Node) deleteStored(id partition.ID) {
	n.deleting[id]++
	n.out.write(Write{Partition: id, Drop: true})
}

// deleted notes that a deletion is durable.
func (n *Node) deleted(id partition.ID) {
	if n.deleting[id]--; n.deleting[id] == 0 {
		delete(n.deleting, id)
	}
	if r := n.replica(id); r != nil && r.unstored > 0 {
		r.writeDone()
	}
}
