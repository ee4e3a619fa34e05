package replica

import "pipelinedht/partition"

// onAppend appends the primary's entries to the log, skipping those that it already has.
func (r *localReplica) onAppend(from partition.NodeID, m *Append) {
	if from != r.row.Primary || r.primary != nil {
		return
	}

	first := m.Prev.Seq + 1
	last := r.log.Last.Seq
	if r.log.Missing != nil || first > last+1 {
		r.sendAck(r.durable, true)
		return
	}

	// A resent Append overlaps the log. Compare the last entry that both have.
	known := min(int(last+1-first), len(m.Entries))
	before := m.Prev
	if known > 0 {
		before = m.Entries[known-1].ID
	}
	if id, ok := r.log.IDAt(before.Seq); ok && id != before {
		r.sendAck(0, true) // the logs have diverged: the primary must probe
		return
	}

	r.learnCommit(min(m.Commit, last))
	if len(m.Entries) == 0 {
		r.write(Write{})
		return
	}
	if known == len(m.Entries) {
		r.ack()
		return
	}

	r.report = nil
	r.append(m.Entries[known:])
}

// ack reports the durable sequence to the primary. It is safe to call at any time, because it only acknowledges entries
// of the current term. The current primary created such an entry, so both logs match up to it. An entry of an older
// term might differ from the primary's entry with the same sequence.
func (r *localReplica) ack() {
	if r.row.Primary != r.node.cfg.Self && r.log.Missing == nil && r.log.TermAt(r.durable).Term == r.row.Term {
		r.sendAck(r.durable, false)
	}
}

// resendAcks resends the Ack for each partition that the peer leads, in case the last Ack was lost. It skips corrupt
// replicas, whose entries are about to be discarded.
func (p *peer) resendAcks() {
	for _, r := range p.node.replicas {
		if r != nil && r.row.Primary == p.id && r.detachedVersion == 0 && !r.corrupt {
			r.ack()
		}
	}
}

func (r *localReplica) sendAck(seq partition.Seq, gap bool) {
	r.node.out.sendAck(r.row.Primary, Ack{Partition: r.id, Term: r.row.Term, Seq: seq, Gap: gap})
}
