package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// localReplica is this node's replica of one partition. Its row in the map makes it the primary, a follower, a learner,
// or detached.
type localReplica struct {
	node *Node
	id   partition.ID
	row  *partition.Row // of the node's map

	// log includes the entries that are still being stored. Every in-sync replica has those up to log.Commit.
	// Invariant: log.Commit <= log.Last.Seq.
	log partition.Position
	// durable is the sequence up to which the log is stored.
	// Invariant: durable == log.Last.Seq whenever unstored is 0.
	durable  partition.Seq
	unstored int // writes handed out and not yet durable
	resets   int // how often a snapshot has emptied it; see onStored

	// Which records the log must still keep: see retention.go.
	dedupeRetention     retention
	changefeedRetention retention
	appendedAt          health.Instant // or when the retention was reset

	// damaged is set if a read of the replica failed, or if it was incomplete when the node started. See damage.go.
	damaged           bool
	damageAnnouncedAt health.Instant

	// unverified is set from the node's start until the replica serves, or a primary queries it. Until then nothing
	// shows that its disk was not rolled back: see rollback.go.
	unverified bool

	// stalledAt is since when this node is the partition's primary in the map without serving it, or 0. It is only for Status.
	stalledAt health.Instant

	// detachedAt is the ring version since which the map no longer lists this replica, or 0. A detached replica takes
	// part in nothing: see removal.go.
	detachedAt      partition.Version
	dropRequestedAt health.Instant

	termSeenAt      health.Instant    // when this node first saw the row's term
	rescuing        bool              // a JobRescue is running: see rescue.go
	rescuedUpTo     partition.EntryID // log.Last when it finished
	steppedDownTerm partition.Term    // a term whose primary has stepped down
	takingOver      bool              // this node's proposal to become primary is open

	secondOpinions
	receiver // while it is not the primary
	// primary is the state of the row's term.
	// Invariant: it is nil unless the row names this node as primary.
	primary *primary
}

func newLocalReplica(n *Node, id partition.ID, log partition.Position) *localReplica {
	r := &localReplica{node: n, id: id, log: log, durable: log.Last.Seq}
	r.damaged = log.Missing != nil && log.Missing.Everything
	r.unverified = n.foundAtStart != nil
	r.resetRetention()
	return r
}

// setRow adopts a changed row.
func (r *localReplica) setRow(row *partition.Row) {
	n := r.node
	old := r.row
	r.row = row
	switch {
	case row.HasCopy(n.cfg.Self):
		r.detachedAt = 0
	case r.detachedAt == 0:
		r.detachedAt = n.m.Version
		r.dropRequestedAt = 0
	}

	if old != nil && old.Primary != n.cfg.Self && wasDeposed(old.Primary, row) {
		n.peer(old.Primary).health.OnDropped(n.now)
	}

	newTerm := old == nil || old.Term != row.Term
	if newTerm {
		r.endTerm()
		r.receiver = receiver{}
		r.secondOpinions = secondOpinions{}
		r.termSeenAt = n.now
		r.resetRetention()
	}
	if r.inSync() && r.goal == nil { // a follower may never get a Query, even after it has been bypassed
		r.goal = new(partition.EntryID)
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
		r.query = &Query{Partition: r.id, Term: row.Term} // report unasked, to save the primary a round trip
		r.respondToQuery()
	}
}

// wasDeposed reports whether a former primary has left the in-sync set although its replica is not moving.
func wasDeposed(id partition.NodeID, row *partition.Row) bool {
	return !slices.Contains(row.InSync, id) && slices.Contains(row.Target, id)
}

// recordTakeover records that this node has become primary of a partition that any of ids may have led.
func (r *localReplica) recordTakeover(ids []partition.NodeID) {
	for _, id := range without(ids, r.node.cfg.Self) {
		p := r.node.peer(id)
		p.tookOverAt = max(p.tookOverAt, partition.Version(r.row.Epoch))
	}
}

// receive handles a message of the current term.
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

func (r *localReplica) tick() {
	if r.damaged && r.detachedAt == 0 {
		r.announceDamage()
	}
	r.releaseCompacted()
	r.trimIfIdle()
	r.trackStall()

	switch {
	case r.primary != nil:
		r.primary.tick()
	case r.detachedAt != 0:
		r.requestDrop()
	default:
		r.maybeTakeOver()
	}
}

// append adds entries to the log and starts to store them.
func (r *localReplica) append(entries []partition.Entry) {
	for i := range entries {
		r.log.Extend(&entries[i].LogRecord)
	}
	r.appendedAt = r.node.now
	upto, keep := r.trim()
	r.write(Write{Entries: entries, Trim: upto, Keep: keep})
}

// write hands a Write to the caller. It must bring the stored log to where r.log ends now.
func (r *localReplica) write(w Write) {
	w.Partition = r.id
	w.replica = r
	w.resets = r.resets
	w.last = r.log.Last.Seq
	w.Commit = r.log.Commit
	r.unstored++
	if w.Chunk != nil {
		r.node.chunkBytes += w.Chunk.size()
	}
	r.node.out.write(w)
}

// onStored is called when a write is durable.
func (r *localReplica) onStored(w *Write) {
	if w.resets != r.resets { // a snapshot has emptied the replica since, which undoes the write
		r.writeDone()
		return
	}

	r.durable = w.last // writes are stored in order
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

// writeDone counts a finished write. After the last one it resumes what waits for a fully durable log.
func (r *localReplica) writeDone() {
	r.unstored--
	if r.unstored > 0 {
		return
	}
	r.respondToQuery()
	if r.primary != nil {
		r.primary.advanceRecovery()
	}
}

func (r *localReplica) inSync() bool { return slices.Contains(r.row.InSync, r.node.cfg.Self) }
