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

// Damage
//
// A damaged copy keeps its place in the in-sync set until another copy has the data that it lacks. It still
// stores entries, but it is not primary as long as others are in sync. It tells its primary, which drops it
// from the set and sends it everything again. Nothing of the copy is deleted before that transfer begins. If
// it is the only in-sync copy, it stays primary, because its readable part is all that is left.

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

// inSync reports whether the map has this copy in sync.
func (c *localCopy) inSync() bool { return slices.Contains(c.row.InSync, c.node.cfg.Self) }
