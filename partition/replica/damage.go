package replica

import "pipelinedht/partition"

// Damage
//
// A damaged copy keeps its place in the in-sync set until another copy has the data that it lacks. It still
// stores entries, but it is not primary as long as others are in sync. It tells its primary, which drops it
// from the set and sends it everything again. Nothing of the copy is deleted before that transfer begins. If
// it is the only in-sync copy, it stays primary, because its readable part is all that is left.

// Damaged says that a read has found this node's copy of a partition damaged. It reports whether this was not
// known before.
func (n *Node) Damaged(id partition.ID) bool {
	c := n.copy(id)
	if c == nil || c.isUnusable() || !n.up {
		return false
	}
	c.damaged = true
	if c.detached == 0 {
		c.tellDamage()
	}
	return true
}

// isUnusable reports whether the copy can neither serve nor count as a full copy.
func (c *localCopy) isUnusable() bool { return c.damaged || c.log.Missing != nil }

// isUnfit reports whether this node must not be primary.
func (c *localCopy) isUnfit() bool {
	return c.log.Missing != nil || c.damaged && len(c.row.InSync) > 1
}

// tellDamage makes another copy take over from a damaged primary, or tells the primary that its backup is
// damaged.
func (c *localCopy) tellDamage() {
	n := c.node
	if c.primary != nil {
		if c.primary.phase != steppedDown && c.isUnfit() {
			c.primary.stepDown()
		}
		return
	}
	if c.damageTold == 0 || n.now.Sub(c.damageTold) >= n.cfg.ResendInterval {
		c.damageTold = n.now
		n.out.send(c.row.Primary, partition.Small, &Report{
			Partition: c.id, Term: c.row.Term, Last: c.log.Last, NeedsAll: true,
		})
	}
}

// foundDamaged proposes to drop a damaged in-sync copy from the set. Then the copy gets everything again.
func (pr *progress) foundDamaged() {
	pr.pause()
	pr.state, pr.needsAll = known, true
	pr.primary.updateOthers()
	pr.primary.reconfigure()
}
