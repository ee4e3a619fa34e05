package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
	"pipelinedht/partition/txn"
)

// Rescue of writes after a disk rollback
//
// A rolled-back primary may accept writes before a newer replica returns. Then neither can replace the other, as it
// does in rollback.go:
//
//	node 1   7/100  9/101 9/102                 rolled back to 7/100, then primary in term 9
//	node 3   7/100  7/101 7/102 ... 7/300       was in sync, and returns later
//
// With proof of the rollback, node 3 keeps its replica unchanged, and writes all records after 7/100 to the partition
// again (JobRescue). They are imports with their original timestamps, so later writes win. The receipts of those
// writes come back too. Only then does its replica follow the primary.
//
// A replica learns a moment late that its newest entries are committed. After a crash they look like entries that
// never were, which any crash of a primary may leave behind. So they are rescued only if some replica on this node
// has proof of a rollback. A replica without proof waits a moment for another to find it.
//
// The rescue has limits, so operators are told to start a restored node last:
//
//   - The proof needs the primary's log, which has the last 256 writes and a list of the keys that changed before them.
//     That list may grow to about 1/8 of the partition. Once it overflows, the rollback may go unnoticed, and deleted keys
//     may come back.
//   - Deletes are rescued only if they are still in the log of the returning replica.
//   - Without any proof, a crashed node's last second of writes is lost silently.
//   - A key may come back if it was changed after the image, and then deleted on the restored node.
//   - So may one that is deleted between two imports: by two returning replicas, or by one that restarts and repeats
//     its last batch.

// rescues is the state that the rescues of a node share.
type rescues struct {
	provenAt health.Instant // when a replica last proved a rollback
	running  int            // jobs
}

// rescueWindow is how long one replica's proof also holds for the others. Without a limit, the uncommitted entries of
// an ordinary failover weeks later would be rescued, too.
const rescueWindow = time.Minute

// hasProof reports whether a replica of this node has recently proved a rollback.
func (r *rescues) hasProof(now health.Instant) bool {
	return r.provenAt != 0 && now.Sub(r.provenAt) <= rescueWindow
}

// holdForRescue reports whether the replica must stay unchanged for now, because it has entries that its primary lacks.
// It also asks to be readmitted, or starts their rescue. log is the primary's. Entries of the current term do not count,
// because they may have been written after log was sent.
func (r *localReplica) holdForRescue(log *partition.Position) bool {
	n := r.node
	if r.inSync() || r.isUnusable() || r.log.Last.Term == r.row.Term || !log.Lacks(r.log.Last) ||
		failpoint.On(failpoint.ForgetCommitted) {
		return false
	}
	if log.Last.Seq < r.confirmed {
		return true // the message is late: the primary has fetched these entries since, and committed them itself
	}
	if r.log.Last.Term < partition.Term(r.row.RolledBackAt) {
		return false // an operator has given these entries up, and they would undo later deletes
	}
	if r.rescuedUpTo == r.log.Last {
		return n.rescues.running > 0 // all finish together, so that the proof survives a crash
	}

	if committed, ok := r.log.IDAt(r.log.Commit); ok && log.Lacks(committed) {
		if !n.rescues.hasProof(n.now) {
			n.out.ready.ProvedRollback = true
		}
		n.rescues.provenAt = n.now
	}
	if !n.rescues.hasProof(n.now) {
		return n.now.Sub(r.termSeenAt) < n.cfg.TakeoverDelay
	}

	switch {
	case r.rescuing:
	case r.canBeReadmitted(log):
		n.out.send(r.row.Primary, partition.Small, &Ahead{Partition: r.id, Term: r.row.Term, Of: log.Last})
	default:
		r.rescuing = true
		n.rescues.running++
		common, ok := r.log.Common(log)
		n.out.addJob(Job{Kind: JobRescue, Partition: r.id, Term: r.row.Term, After: common, Snapshot: !ok, PrimaryLog: new(*log)})
	}
	return true
}

// passesLock reports whether a write is a rescue that need not wait for its key's intent. It must not: the old image may
// have intents, and they cannot be resolved before a rescued replica is in sync again.
//
// A record that is as new as the intent proves that this was resolved in the lost history, and replaces it. An older
// record that the key has already changes nothing.
func (p *primary) passesLock(op *partition.Op, lookup *Lookup, l *keyLock) bool {
	from := p.progress(op.ID.Node)
	isRescue := op.Imports() && op.Since == 0 && from != nil && !from.inSync()
	replacesIntent := op.Stamp >= l.stamp
	changesNothing := lookup.Found && lookup.Record.Stamp >= op.Stamp
	return isRescue && (replacesIntent || changesNothing)
}

// rescueReceipt stores a receipt of the lost history, unless a retry has made another meanwhile.
func (p *primary) rescueReceipt(t Ticket, s *txn.Step, lookups StepLookups, wall partition.Stamp) error {
	if s.Attempt.Home != p.id {
		return errMisdirected
	}

	key := s.Attempt.Receipt.ReceiptKey()
	after, err := p.refresh(key, &lookups.Receipt, true)
	if err != nil {
		return err
	}
	if lookups.Receipt.live() {
		return p.replyAfter(after, t, &txn.Reply{})
	}

	if err := p.checkReplicas(&partition.Op{Kind: partition.OpImport, ID: s.Attempt.ID}, &Lookup{}); err != nil {
		return err
	}
	record := hiddenEntry(partition.EntryPut, key, p.nextStamp(wall), s.Receipt.Value())
	record.Expires = s.Receipt.Expiry(s.Attempt.Deadline)
	p.accept(waiter{ticket: t, reply: &txn.Reply{}}, record)
	return nil
}

// onRescued is called when all lost records of a replica are back in the partition.
func (n *Node) onRescued(id partition.ID) {
	n.rescues.running--
	r := n.replica(id)
	if r != nil && r.rescuing { // otherwise it was given up meanwhile
		r.rescuing = false
		r.rescuedUpTo = r.log.Last
	}
}
