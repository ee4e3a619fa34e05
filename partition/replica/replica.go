package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// localReplica is this node's copy of one partition. It is primary, backup or learner, as its row in the map
// says, or detached.
type localReplica struct {
	node *Node
	id   partition.ID
	row  *partition.Row // of the node's map

	log      partition.Position // log.Commit: every in-sync copy has the entries up to it
	durable  partition.Seq      // the log is stored up to here
	unstored int                // writes handed out and not stored yet
	resets   int                // how often a transfer has emptied it; see stored

	// What the log must not lose yet: see trim.
	dedupeRetention     retention
	changefeedRetention retention

	// damaged: a read of the copy failed, or it was incomplete when the node started. See Node.Damaged.
	damaged           bool
	damageAnnouncedAt health.Instant // when the primary was last told

	// detachedAt is the ring version since which the map has no place for this copy; 0: it has one. A detached
	// copy takes part in nothing.
	detachedAt      partition.Version
	dropRequestedAt health.Instant

	termSeenAt      health.Instant    // when this node first saw the row's term
	rescuing        bool              // records that only this copy has are being written again: see holdForRescue
	rescuedUpTo     partition.EntryID // log.Last when that was done
	steppedDownTerm partition.Term    // a term that its primary gave up
	takingOver      bool              // this node's proposal to become primary is under way

	deposed deposed
	secondOpinions
	receiver          // while it is not the primary
	primary  *primary // nil unless the copy is primary
}

func newLocalReplica(n *Node, id partition.ID, log partition.Position) *localReplica {
	r := &localReplica{node: n, id: id, log: log, durable: log.Last.Seq}
	r.damaged = log.Missing != nil && log.Missing.Everything
	r.resetRetention()
	return r
}

// setRow adopts the partition's row of a new map, if it has changed.
func (r *localReplica) setRow(row *partition.Row) {
	n, old := r.node, r.row
	r.row = row
	switch {
	case row.HasCopy(n.cfg.Self):
		r.detachedAt = 0
	case r.detachedAt == 0:
		r.detachedAt, r.dropRequestedAt = n.m.Version, 0
	}
	if old != nil && !slices.Contains(row.InSync, old.Primary) {
		r.deposed.record(n, old.Primary)
	}
	newTerm := old == nil || old.Term != row.Term
	if newTerm {
		r.endTerm()
		r.receiver, r.secondOpinions = receiver{}, secondOpinions{}
		r.termSeenAt = n.now
		r.resetRetention()
	}
	switch {
	case r.primary != nil:
		r.primary.updateProgress()
	case row.Primary == n.cfg.Self:
		r.recordTakeover(row.InSync)
		if old != nil {
			r.recordTakeover(old.InSync)
		}
		r.becomePrimary()
	case r.detachedAt == 0 && (newTerm || !old.HasCopy(n.cfg.Self)):
		r.query = &Query{Partition: r.id, Term: row.Term} // so the primary need not ask
		r.respondToQuery()
	}
}

// recordTakeover notes that this node became primary of a partition that these nodes may have led.
func (r *localReplica) recordTakeover(ids []partition.NodeID) {
	for _, id := range without(ids, r.node.cfg.Self) {
		p := r.node.peer(id)
		p.tookOverAt = max(p.tookOverAt, partition.Version(r.row.Epoch))
	}
}

// receive handles a message of the present term.
func (r *localReplica) receive(from partition.NodeID, m partitionMessage) {
	if drop, ok := m.(*Drop); ok {
		r.onDrop(drop)
	}
	if r.detachedAt != 0 {
		return
	}
	switch m := m.(type) {
	case *Append:
		r.onAppend(from, m)
	case *Query:
		r.onQuery(from, m)
	case *Fetch:
		r.onFetch(from, m)
	case *Chunk:
		r.onChunk(from, m)
	case *StepDown:
		if from == r.row.Primary {
			r.steppedDownTerm = m.Term
		}
	case *Suspect:
		r.onSuspect(from)
	default:
		if r.primary != nil {
			r.primary.receive(from, m)
		}
	}
}

// tick does what is due.
func (r *localReplica) tick() {
	if r.damaged && r.detachedAt == 0 {
		r.announceDamage()
	}
	r.releaseCompacted()
	switch {
	case r.primary != nil:
		r.primary.tick()
	case r.detachedAt != 0:
		r.requestDrop()
	default:
		r.maybeTakeOver()
	}
}

// append puts entries into the log and starts to store them.
func (r *localReplica) append(entries []partition.Entry) {
	for i := range entries {
		r.log.Extend(&entries[i].LogRecord)
	}
	upto, keep := r.trim()
	r.write(Write{Entries: entries, Trim: upto, Keep: keep})
}

// write starts to store a change. After it the log ends as it does now.
func (r *localReplica) write(w Write) {
	w.Partition, w.replica, w.resets, w.last, w.Commit = r.id, r, r.resets, r.log.Last.Seq, r.log.Commit
	r.unstored++
	if w.Chunk != nil {
		r.node.chunkBytes += w.Chunk.size()
	}
	r.node.out.write(w)
}

// onStored continues work that has waited for a write.
func (r *localReplica) onStored(w *Write) {
	if w.resets != r.resets { // the deletion behind it undoes it
		r.writeDone()
		return
	}
	r.durable = w.last // writes are stored in their order
	if r.primary != nil {
		r.primary.advanceCommit()
	} else if len(w.Entries) > 0 {
		r.ack()
	}
	if w.from != 0 && w.Chunk.Term == r.row.Term {
		r.chunkAck = &ChunkAck{Partition: r.id, Term: w.Chunk.Term, Transfer: w.Chunk.Transfer, Index: w.Chunk.Index}
		r.node.out.sendChunkAck(w.from, r.chunkAck)
	}
	r.writeDone()
}

// writeDone counts a finished write. After the last one it continues work that has waited for it.
func (r *localReplica) writeDone() {
	if r.unstored--; r.unstored > 0 {
		return
	}
	r.respondToQuery()
	if r.primary != nil {
		r.primary.advanceRecovery()
	}
}

// inSync reports whether the map has this copy in sync.
func (r *localReplica) inSync() bool { return slices.Contains(r.row.InSync, r.node.cfg.Self) }
