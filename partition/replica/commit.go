package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// waiter is a client's call that waits for an entry to be committed.
type waiter struct {
	seq     partition.Seq // of the entry
	ticket  Ticket
	kind    waitKind
	outcome partition.Outcome // waitUnchanged
}

type waitKind uint8

const (
	waitWrite     waitKind = iota // for the entry's own outcome
	waitRead                      // for the record that the entry makes
	waitUnchanged                 // for an outcome that depends on the entry and changes nothing
)

// wait registers a call that waits for an entry that is not committed.
func (p *primary) wait(w waiter) { p.waiters = append(p.waiters, w) }

// failWaiters answers all clients that wait for an entry that is not committed. Their outcome is unknown.
func (p *primary) failWaiters() {
	for _, w := range p.waiters {
		err := partition.ErrUnknown
		if w.kind != waitWrite {
			err = ErrRetry
		}
		p.node.out.respond(Response{Ticket: w.ticket, Err: err})
	}
	p.waiters = nil
}

// advanceCommit commits the entries that all copies in required have, and answers the clients that waited for
// them.
func (p *primary) advanceCommit() {
	if p.phase != serving {
		return
	}
	p.assertInTerm()
	assert(p.durable <= p.log.Last.Seq, "durable <= last")
	upto := p.durable
	for _, pr := range p.required {
		assert(pr.acked <= pr.sent, "acked <= sent")
		upto = min(upto, pr.acked)
	}
	if upto <= p.log.Commit {
		return
	}
	from := p.log.Commit + 1
	p.commitTo(upto)
	for seq := from; seq <= upto; seq++ {
		e := p.window.at(seq)
		if p.pending[string(e.Key)] == seq {
			delete(p.pending, string(e.Key))
		}
		if p.watched {
			p.node.out.ready.Committed = append(p.node.out.ready.Committed, CommittedEntry{p.id, e})
		}
	}
	p.waiters = slices.DeleteFunc(p.waiters, func(w waiter) bool {
		if w.seq > upto {
			return false
		}
		p.respondCommitted(p.window.at(w.seq), w)
		return true
	})
	p.shrinkWindow()
}

// respondCommitted answers a client that waited for an entry.
func (p *primary) respondCommitted(e *partition.Entry, w waiter) {
	resp := Response{Ticket: w.ticket}
	switch {
	case w.kind != waitWrite && !p.hasLeases(): // its answer is a read
		resp.Err = ErrRetry
	case w.kind == waitRead:
		resp.Record = e.State()
	case w.kind == waitUnchanged:
		resp.Outcome = w.outcome
		resp.Outcome.Commit = p.log.Commit
	case p.row.IsShort(): // the in-sync set has become smaller meanwhile
		resp.Err = partition.ErrUnknown
	default:
		resp.Outcome = outcomeOf(&e.LogRecord, p.log.Commit)
	}
	p.node.out.respond(resp)
}

// persistCommitInterval is the time without writes after which a partition's copies store that everything is committed.
const persistCommitInterval = time.Second

// persistCommits makes all copies store the commit sequence of a partition that gets no more writes. Otherwise
// they learn it with the next entry, which may come days later. After a crash holdForRescue must know it.
//
// It does so for all partitions together, every second, because each time costs an fsync on each node, for
// which writes must wait.
func (n *Node) persistCommits() {
	if n.now.Sub(n.commitsPersistedAt) < persistCommitInterval {
		return
	}
	n.commitsPersistedAt = n.now
	for _, r := range n.replicas {
		if r != nil && r.primary != nil {
			r.primary.persistCommit()
		}
	}
}

func (p *primary) persistCommit() {
	last := p.log.Last
	if p.commitDirtyAt == 0 || p.phase != serving || p.log.Commit < last.Seq || p.node.now.Sub(p.commitDirtyAt) < persistCommitInterval {
		return
	}
	p.commitDirtyAt, p.commitPersistedAt = 0, p.node.now
	p.write(Write{})
	for _, pr := range p.required {
		p.node.out.sendAppend(pr.id, partition.Small, Append{
			Partition: p.id, Term: p.row.Term, Prev: last, Commit: last.Seq,
		}, 0)
	}
}

// retryPersistCommit repeats what persistCommits has just sent. It may be lost, because a connection has broken.
func (p *primary) retryPersistCommit() {
	if p.commitPersistedAt != 0 && p.node.now.Sub(p.commitPersistedAt) < 2*persistCommitInterval {
		p.commitDirtyAt = p.commitPersistedAt
	}
}
