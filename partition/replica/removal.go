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
func (c *localCopy) askToDrop() {
	n := c.node
	if slices.Contains(c.row.Former, n.cfg.Self) || c.row.GivenUp == n.cfg.Self {
		return // the partition may have to continue from this replica, or it has the only copy of some writes
	}
	if c.askedToDrop == 0 || n.now.Sub(c.askedToDrop) >= n.cfg.ResendInterval {
		c.askedToDrop = n.now
		n.out.send(c.row.Primary, partition.Small, &Detached{Partition: c.id, Term: c.row.Term, Since: c.detached})
	}
}

func (p *primary) onDetached(from partition.NodeID, m *Detached) {
	if p.phase == serving && !p.row.HasCopy(from) && !p.proposed.names(from) && p.node.m.Version >= m.Since {
		p.node.out.send(from, partition.Small, &Drop{Partition: p.id, Term: p.row.Term, Since: m.Since, Log: p.log.History()})
	}
}

func (c *localCopy) onDrop(m *Drop) {
	if c.detached != 0 && c.detached == m.Since && !c.mustStay(&m.Log) {
		c.node.copies[c.id] = nil
		c.node.deleteStored(c.id)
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
	if c := n.copy(id); c != nil && c.unstored > 0 {
		c.writeDone()
	}
}
