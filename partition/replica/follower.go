package replica

import "pipelinedht/partition"

// onAppend accepts entries of the primary and stores them. It does not store entries again that the copy
// already has.
func (c *localCopy) onAppend(from partition.NodeID, m *Append) {
	if from != c.row.Primary || c.primary != nil {
		return
	}
	first, last := m.Prev.Seq+1, c.log.Last.Seq
	if c.log.Missing != nil || first > last+1 {
		c.sendAck(c.durable, true)
		return
	}
	known := min(int(last+1-first), len(m.Entries))
	before := m.Prev
	if known > 0 {
		before = m.Entries[known-1].ID
	}
	if id, ok := c.log.IDAt(before.Seq); ok && id != before {
		c.sendAck(0, true) // another log: the primary must find out where the two logs differ
		return
	}
	c.commitTo(min(m.Commit, last))
	if len(m.Entries) == 0 {
		c.write(Write{})
		return
	}
	if known == len(m.Entries) {
		c.acknowledge()
		return
	}
	c.report = nil
	c.append(m.Entries[known:])
}

// acknowledge tells the primary what is durable here. It may be called at any time, because it acknowledges
// only an entry of the present term. The primary has made that entry, so both logs are equal up to it. In
// place of an older entry the primary may have another one.
func (c *localCopy) acknowledge() {
	if c.row.Primary != c.node.cfg.Self && c.log.Missing == nil && c.log.TermAt(c.durable).Term == c.row.Term {
		c.sendAck(c.durable, false)
	}
}

// acknowledgeAgain acknowledges for each copy that the peer leads, because the last message may be lost. A
// damaged copy is left out, because it will soon lose its entries.
func (p *peer) acknowledgeAgain() {
	for _, c := range p.node.copies {
		if c != nil && c.row.Primary == p.id && c.detached == 0 && !c.damaged {
			c.acknowledge()
		}
	}
}

func (c *localCopy) sendAck(seq partition.Seq, gap bool) {
	c.node.out.sendAck(c.row.Primary, Ack{Partition: c.id, Term: c.row.Term, Seq: seq, Gap: gap})
}
