package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// localCopy is this node's copy of one partition. It is primary, backup or learner, as its row in the map
// says, or detached.
type localCopy struct {
	node *Node
	id   partition.ID
	row  *partition.Row // of the node's map

	log      partition.Position // log.Commit: every in-sync copy has the entries up to it
	durable  partition.Seq      // the log is stored up to here
	unstored int                // writes handed out and not stored yet
	resets   int                // how often a transfer has emptied it; see stored

	// What the log must not lose yet: see trim.
	forDedupe retention
	forFeeds  retention

	// damaged: a read of the copy failed, or it was incomplete when the node started. See Node.Damaged.
	damaged    bool
	damageTold health.Instant // when the primary was last told

	// detached is the ring version since which the map has no place for this copy; 0: it has one. A detached
	// copy takes part in nothing.
	detached    partition.Version
	askedToDrop health.Instant

	termSeen   health.Instant    // when this node first saw the row's term
	rescuing   bool              // records that only this copy has are being written again: see mustStay
	rescued    partition.EntryID // log.Last when that was done
	givenUp    partition.Term    // a term that its primary gave up
	takingOver bool              // this node's proposal to become primary is under way

	deposed deposed
	opinions
	receiver          // while it is not the primary
	primary  *primary // nil unless the copy is primary
}

func newCopy(n *Node, id partition.ID, log partition.Position) *localCopy {
	c := &localCopy{node: n, id: id, log: log, durable: log.Last.Seq}
	c.damaged = log.Missing != nil && log.Missing.Everything
	c.beginRetention()
	return c
}

// setRow adopts the partition's row of a new map, if it has changed.
func (c *localCopy) setRow(row *partition.Row) {
	n, old := c.node, c.row
	c.row = row
	switch {
	case row.HasCopy(n.cfg.Self):
		c.detached = 0
	case c.detached == 0:
		c.detached, c.askedToDrop = n.m.Version, 0
	}
	if old != nil && !slices.Contains(row.InSync, old.Primary) {
		c.deposed.note(n, old.Primary)
	}
	newTerm := old == nil || old.Term != row.Term
	if newTerm {
		c.endPrimary()
		c.receiver, c.opinions = receiver{}, opinions{}
		c.termSeen = n.now
		c.beginRetention()
	}
	switch {
	case c.primary != nil:
		c.primary.updateOthers()
	case row.Primary == n.cfg.Self:
		c.noteTakeOver(row.InSync)
		if old != nil {
			c.noteTakeOver(old.InSync)
		}
		c.beginPrimary()
	case c.detached == 0 && (newTerm || !old.HasCopy(n.cfg.Self)):
		c.query = &Query{Partition: c.id, Term: row.Term} // so the primary need not ask
		c.answerQuery()
	}
}

// noteTakeOver notes that this node became primary of a partition that these nodes may have led.
func (c *localCopy) noteTakeOver(ids []partition.NodeID) {
	for _, id := range without(ids, c.node.cfg.Self) {
		p := c.node.peer(id)
		p.tookOverAt = max(p.tookOverAt, partition.Version(c.row.Epoch))
	}
}

// receive handles a message of the present term.
func (c *localCopy) receive(from partition.NodeID, m copyMessage) {
	if drop, ok := m.(*Drop); ok {
		c.onDrop(drop)
	}
	if c.detached != 0 {
		return
	}
	switch m := m.(type) {
	case *Append:
		c.onAppend(from, m)
	case *Query:
		c.onQuery(from, m)
	case *Fetch:
		c.onFetch(from, m)
	case *Chunk:
		c.onChunk(from, m)
	case *StepDown:
		if from == c.row.Primary {
			c.givenUp = m.Term
		}
	case *Suspect:
		c.onSuspect(from)
	default:
		if c.primary != nil {
			c.primary.receive(from, m)
		}
	}
}

// tick does what is due.
func (c *localCopy) tick() {
	if c.damaged && c.detached == 0 {
		c.tellDamage()
	}
	c.releaseCompacted()
	switch {
	case c.primary != nil:
		c.primary.tick()
	case c.detached != 0:
		c.askToDrop()
	default:
		c.considerTakeOver()
	}
}

// append puts entries into the log and starts to store them.
func (c *localCopy) append(entries []partition.Entry) {
	for i := range entries {
		c.log.Extend(&entries[i].LogRecord)
	}
	upto, keep := c.trim()
	c.write(Write{Entries: entries, Trim: upto, Keep: keep})
}

// write starts to store a change. After it the log ends as it does now.
func (c *localCopy) write(w Write) {
	w.Partition, w.copy, w.resets, w.last, w.Commit = c.id, c, c.resets, c.log.Last.Seq, c.log.Commit
	c.unstored++
	if w.Chunk != nil {
		c.node.chunkBytes += w.Chunk.size()
	}
	c.node.out.write(w)
}

// stored continues work that has waited for a write.
func (c *localCopy) stored(w *Write) {
	if w.resets != c.resets { // the deletion behind it undoes it
		c.writeDone()
		return
	}
	c.durable = w.last // writes are stored in their order
	if c.primary != nil {
		c.primary.advanceCommit()
	} else if len(w.Entries) > 0 {
		c.acknowledge()
	}
	if w.from != 0 && w.Chunk.Term == c.row.Term {
		c.chunkAck = &ChunkAck{Partition: c.id, Term: w.Chunk.Term, Transfer: w.Chunk.Transfer, Index: w.Chunk.Index}
		c.node.out.sendChunkAck(w.from, c.chunkAck)
	}
	c.writeDone()
}

// writeDone counts a finished write. After the last one it continues work that has waited for it.
func (c *localCopy) writeDone() {
	if c.unstored--; c.unstored > 0 {
		return
	}
	c.answerQuery()
	if c.primary != nil {
		c.primary.recover()
	}
}

// inSync reports whether the map has this copy in sync.
func (c *localCopy) inSync() bool { return slices.Contains(c.row.InSync, c.node.cfg.Self) }
