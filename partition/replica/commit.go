package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/txn"
)

// waiter is a client request that waits for an entry to commit.
type waiter struct {
	seq     partition.Seq // the entry to wait for
	ticket  Ticket
	kind    waitKind
	outcome partition.Outcome // what to return if the request changes nothing; a write uses only the TTL
	reply   *txn.Reply        // set if the request is a transaction step
}

type waitKind uint8

const (
	waitWrite     waitKind = iota // a write waits for its own entry
	waitRead                      // a read waits for a pending write of its key
	waitUnchanged                 // a request that changes nothing waits for the entry that its result depends on
)

func (p *primary) wait(w waiter) { p.waiters = append(p.waiters, w) }

// failWaiters fails all waiting requests. The outcome of a write is unknown, since the next primary may commit it.
func (p *primary) failWaiters() {
	for _, w := range p.waiters {
		err := partition.ErrUnknown
		if w.kind != waitWrite {
			err = ErrRetry
		}
		p.node.out.complete(Completion{Ticket: w.ticket, Err: err})
	}
	p.waiters = nil
	p.dropLocks()
}

// advanceCommit commits the entries that are durable at all required replicas, and responds to their waiters.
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
		e := p.logTail.at(seq)
		if p.pending[string(e.Key)] == seq {
			delete(p.pending, string(e.Key))
		}
		if p.watched && (!txn.IsHidden(e.Key) || failpoint.On(failpoint.WatchHidden)) {
			p.node.out.ready.Committed = append(p.node.out.ready.Committed, CommittedEntry{p.id, e})
		}
	}

	for len(p.resolving) > 0 && p.resolving[0].seq <= upto {
		p.resolving = p.resolving[1:]
	}

	p.waiters = slices.DeleteFunc(p.waiters, func(w waiter) bool {
		if w.seq > upto {
			return false
		}
		p.completeCommitted(p.logTail.at(w.seq), w)
		return true
	})
	p.shrinkLogTail()
}

func (p *primary) completeCommitted(e *partition.Entry, w waiter) {
	completion := Completion{Ticket: w.ticket, Reply: w.reply}
	switch {
	// A request that appended no entry is effectively a read, so it needs leases.
	case w.kind != waitWrite && !p.hasLeases():
		completion.Err = ErrRetry
	case w.kind == waitRead:
		completion.Record = e.State()
	case w.kind == waitUnchanged && (w.reply == nil || !p.row.IsShort()):
		completion.Outcome = w.outcome
		completion.Outcome.Commit = p.log.Commit
	case p.row.IsShort(): // the in-sync set has shrunk below the minimum meanwhile
		completion.Err = partition.ErrUnknown
	default:
		completion.Outcome = outcomeOf(&e.LogRecord, p.log.Commit)
		completion.Outcome.TTL = w.outcome.TTL
	}
	p.node.out.complete(completion)
}

// persistCommitInterval is how long a partition must go without writes before its replicas persist the commit sequence.
const persistCommitInterval = time.Second

// persistCommits makes the replicas of idle partitions persist the commit sequence, which holdForRescue needs after a
// crash. Replicas normally learn the commit sequence with the next entry, but that may come days later.
//
// All partitions are handled together, once a second, because each round costs every node an fsync that delays writes.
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
	if p.commitDirtyAt == 0 || p.phase != serving || p.log.Commit < last.Seq ||
		p.node.now.Sub(p.commitDirtyAt) < persistCommitInterval {
		return
	}

	p.commitDirtyAt = 0
	p.commitPersistedAt = p.node.now
	p.releaseBuffers()
	p.write(Write{})

	for _, pr := range p.required {
		p.node.out.sendAppend(pr.id, partition.Small, Append{
			Partition: p.id, Term: p.row.Term, Prev: last, Commit: last.Seq,
		}, 0)
	}
}

// releaseBuffers frees the buffers that grew during a burst of writes, about 30 kB per partition after a batch.
func (p *primary) releaseBuffers() {
	const keep = 16
	if cap(p.waiters) > keep && len(p.waiters)+len(p.pending) == 0 {
		p.waiters = nil
		p.pending = make(map[string]partition.Seq)
	}
}

// retryPersistCommit asks the replicas again to persist the commit sequence, because a recent request may have been
// lost with a connection.
func (p *primary) retryPersistCommit() {
	if p.commitPersistedAt != 0 && p.node.now.Sub(p.commitPersistedAt) < 2*persistCommitInterval {
		p.commitDirtyAt = p.commitPersistedAt
	}
}
