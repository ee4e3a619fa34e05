package replica

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"pipelinedht/partition"
)

// Answers of a Node to its caller. None of them is sent to another node.
var (
	// ErrNeedRecord: the operation depends on the key's record. Call Node.Applied, read the record, and
	// propose again with the result.
	ErrNeedRecord = errors.New("read the record first")
	// ErrPending: the key has an open write; call Node.AwaitRead.
	ErrPending = errors.New("a write of the key is under way")
	// ErrRetry: the Node cannot tell; read again.
	ErrRetry = errors.New("read again")

	// ErrExpired: the key's value has expired. Carry out an OpExpire, then propose again.
	ErrExpired = errors.New("the value has expired")

	errNoTime  = fmt.Errorf("%w: the primary has yet to learn the cluster's clock", partition.ErrUnavailable)
	errNoLease = fmt.Errorf("%w: the lease from a follower has expired", partition.ErrUnavailable)
)

// Seen is the record of an operation's key that the caller has read from the store. Before that, it took At
// from Node.Applied.
type Seen struct {
	Read   bool
	At     partition.Seq
	Found  bool             // the key has a record, which may be a tombstone
	Record partition.Record // without its value, unless the operation is an OpRenew or an OpAdd
}

// live reports whether the key has a value.
func (s *Seen) live() bool { return s.Found && !s.Record.Tombstone }

// propose is Node.Propose at the primary.
func (p *primary) propose(
	t Ticket, op *partition.Op, seen Seen, wall partition.Stamp,
) (accepted bool, out partition.Outcome, err error) {
	if err := p.checkImport(op); err != nil {
		return false, out, err
	}
	if seq, done, ok := p.dedupe.find(op, p.log.Commit); ok {
		if seq > p.log.Commit {
			p.wait(waiter{seq: seq, ticket: t, kind: waitWrite})
			return true, out, nil
		}
		if len(p.row.InSync) < p.leastCopies(op) { // as in answerCommitted
			return false, out, partition.ErrUnknown
		}
		return false, done, nil
	}
	if err := p.checkID(op); err != nil {
		return false, partition.Outcome{Commit: p.log.Commit}, err
	}
	if err := p.checkCopies(op, &seen); err != nil {
		return false, out, err
	}
	latest, isPending := p.pending[string(op.Key)]
	switch {
	case isPending:
		s := p.window.at(latest).State()
		seen = Seen{Read: true, Found: s.Found, Record: s.Record}
	case op.NeedsRecord() && (!seen.Read || seen.At < p.log.Commit): // a later commit may be of this key
		return false, out, ErrNeedRecord
	}
	ended := seen.Record.Expires
	if !isPending && !op.NeedsRecord() {
		seen = Seen{} // it may be old, which does not matter for Entry.Ended
	}
	if err := p.checkTime(op, &seen); err != nil {
		return false, out, err
	}
	entry, unchanged := p.judge(op, &seen, wall)
	switch {
	case entry.Kind != 0:
		entry.Ended = ended
		p.accept(entry, t)
		return true, out, nil
	case isPending: // the outcome depends on an entry that is not committed
		p.wait(waiter{seq: latest, ticket: t, kind: waitUnchanged, outcome: unchanged})
	case !p.hasLeases(): // an outcome without an entry is a read
		return false, out, errNoLease
	}
	p.dedupe.answeredUnchanged(op, p.log.Last.Seq)
	unchanged.Commit = p.log.Commit
	return isPending, unchanged, nil
}

// checkTime returns an error if the operation finds a value that has expired, or depends on a time that is
// not known.
//
// A client learns that a value is gone only when a delete of it is committed. Otherwise the next primary,
// whose clock may be a little behind, could show the value again. An import tells no client that a value is
// gone, so the later record wins, expired or not.
func (p *primary) checkTime(op *partition.Op, seen *Seen) error {
	ends := op.NeedsRecord() && !op.Imports() && seen.live() && seen.Record.Expires != 0
	now := p.node.Time(p.node.now)
	switch {
	case !ends && op.TTL == 0:
		return nil
	case now == 0:
		return errNoTime
	case ends && now >= seen.Record.Expires && op.Kind != partition.OpExpire:
		return ErrExpired
	}
	return nil
}

// checkImport returns an error if this node's map is too old for an import, or too new. Nothing is imported
// from a node that is not a peer any more, because deletes since then have left no tombstones.
func (p *primary) checkImport(op *partition.Op) error {
	m := p.node.m
	if m.Version < op.Since {
		return fmt.Errorf("%w: this node has yet to learn of ring version %d", partition.ErrUnavailable, op.Since)
	}
	if op.Imports() {
		if _, ok := m.Peer(op.ID.Node); !ok {
			return fmt.Errorf("%w: node %v is no peer any more", partition.ErrUnavailable, op.ID.Node)
		}
	}
	return nil
}

// checkID returns an error unless it is sure that an unknown operation was never carried out; see dedupe.
func (p *primary) checkID(op *partition.Op) error {
	switch p.dedupe.verdict(op, p.log.LogStart) {
	case isLate:
		return partition.ErrNotPrimary
	case isTooOld:
		return partition.ErrOldID
	case isUnknown:
		if !p.dedupe.loading {
			p.dedupe.loading = true
			p.node.out.job(Job{Kind: JobLog, Partition: p.id, Term: p.row.Term})
		}
		return fmt.Errorf("%w: partition %d reads its log", partition.ErrUnavailable, p.id)
	}
	return nil
}

// leastCopies returns how many copies must be in sync for a write.
func (p *primary) leastCopies(op *partition.Op) int {
	if op.Imports() && p.progress(op.ID.Node) != nil {
		return 1 // a rescue: the copy that it comes from can get in sync only after it
	}
	return p.row.MinInSync
}

// renewedOnFull is the largest value, in bytes, that is renewed on full disks. A renewal writes the value
// again, and the space of the old one becomes free only later.
const renewedOnFull = 4 << 10

// checkCopies returns an error if too few copies are in sync for a write, or too few of them have disk space
// for a value. Locks and sessions are still renewed, because a full disk must not end them, and counters go on.
func (p *primary) checkCopies(op *partition.Op, seen *Seen) error {
	inSync, least := len(p.row.InSync), p.leastCopies(op)
	if inSync < least {
		return fmt.Errorf("%w: partition %d has %d of %d in-sync replicas that a write needs",
			partition.ErrUnavailable, p.id, inSync, least)
	}
	switch op.Kind {
	case partition.OpDelete, partition.OpSweep, partition.OpExpire:
		return nil
	case partition.OpRenew:
		if len(seen.Record.Value) <= renewedOnFull { // also true before the value was read
			return nil
		}
	case partition.OpAdd:
		if !seen.Read || seen.live() {
			return nil
		}
	}
	if p.node.full {
		if slices.ContainsFunc(p.others, (*progress).canLead) {
			return fmt.Errorf("%w: partition %d moves off a full node", partition.ErrUnavailable, p.id)
		}
		return fmt.Errorf("%w at the primary: delete keys there, or give it more space or another node", partition.ErrNoSpace)
	}
	var full []partition.NodeID
	for _, pr := range p.others {
		if pr.health.IsFull() && pr.inSync() {
			full = append(full, pr.id)
		}
	}
	switch {
	case len(full) == 0:
	case inSync-len(full) < least:
		return fmt.Errorf("%w: partition %d has space in %d of its replicas, a write needs %d; give their nodes more space",
			partition.ErrNoSpace, p.id, inSync-len(full), least)
	case !p.keepsZones(without(p.row.InSync, full...)):
		return fmt.Errorf("%w: the replicas of partition %d have space in one zone, a write needs two; give their nodes more space",
			partition.ErrNoSpace, p.id)
	}
	return nil
}

// judge decides from the key's latest state what an operation does. It returns the entry that the operation
// makes, or a zero entry and the outcome of an operation that changes nothing.
// Carries all fields of partition.Record.
func (p *primary) judge(op *partition.Op, seen *Seen, wall partition.Stamp) (partition.Entry, partition.Outcome) {
	out := partition.Outcome{Existed: seen.live()}
	if out.Existed {
		out.Stamp = seen.Record.Stamp
	}
	e := partition.Entry{LogRecord: partition.LogRecord{
		Op: op.ID, Key: op.Key, Existed: out.Existed, Stamp: max(wall, p.log.Stamp+1, p.node.m.Stamp+1),
	}}
	if Failpoint(giveClosed) {
		e.Stamp = max(wall, p.log.Stamp+1)
	}
	if op.TTL != 0 {
		e.Expires = p.node.clock.end(op.TTL, p.node.now)
	}
	removal := partition.EntryDelete
	if p.node.m.KeepsTombstones(p.node.cfg.Tombstones) {
		removal = partition.EntryTombstone
	}
	switch holds := op.Condition.Holds(out.Existed, seen.Record.Stamp); {
	case op.Kind == partition.OpImport || op.Kind == partition.OpImportDelete || op.Kind == partition.OpRestore:
		p.judgeImport(op, seen, &e, &out)
	case op.Kind == partition.OpExpire:
		if out.Existed && seen.Record.Expires != 0 && seen.Record.Expires <= p.node.Time(p.node.now) {
			// The end of a value does not count as a later write. If a node brings it into a cluster, it removes
			// only that value, and nothing that was written since.
			e.Kind, e.Import, e.Stamp = removal, true, seen.Record.Stamp
		}
	case op.Kind == partition.OpSweep:
		if seen.Found && seen.Record.Tombstone && removal == partition.EntryDelete {
			e.Kind = removal
		}
	case op.Kind == partition.OpAdd:
		judgeAdd(op, seen, holds, &e, &out)
	case !holds || op.Kind == partition.OpRenew && !out.Existed:
		out.Failed = true
	case op.Kind == partition.OpPut:
		e.Kind, e.Value = partition.EntryPut, op.Value
		if op.KeepEnd && out.Existed {
			e.Expires = seen.Record.Expires
		}
	case op.Kind == partition.OpRenew:
		e.Kind, e.Value, e.Import, e.Stamp = partition.EntryPut, seen.Record.Value, true, seen.Record.Stamp
	case seen.Found || removal == partition.EntryTombstone: // a delete
		e.Kind = removal
	}
	if e.Kind == 0 {
		return partition.Entry{}, out
	}
	return e, out
}

// judgeImport judges an operation that brings a record with its old stamp.
func (p *primary) judgeImport(op *partition.Op, seen *Seen, e *partition.Entry, out *partition.Outcome) {
	// A backup brings back values that were deleted since. If the delete left a tombstone, other nodes may
	// still bring older values of the key. So the restored value is a new write, because with its old version
	// it would lose to them.
	isAhead := op.Condition.IfAbsent && op.Stamp > e.Stamp
	switch {
	case op.Kind == partition.OpRestore && (isAhead && !out.Existed || seen.Found && seen.Record.Tombstone):
		e.Kind, e.Value = partition.EntryPut, op.Value
	case isAhead:
		out.Failed = true
	case seen.Found && seen.Record.Stamp >= op.Stamp:
		out.Failed = seen.Record.Stamp > op.Stamp
		out.Existed = out.Failed // a record with the same version is this one, which was imported before
	default:
		// A later stamp counts, so new stamps must be above it.
		e.Import, e.Stamp = op.Stamp <= p.node.m.Stamp, op.Stamp
		if e.Kind = partition.EntryTombstone; op.Kind != partition.OpImportDelete {
			e.Kind, e.Value = partition.EntryPut, op.Value
		}
	}
}

// judgeAdd judges an OpAdd. It reads the number also if the condition does not hold, because the client gets
// it in every case. The value keeps its end, and its fields, those of a later release included.
func judgeAdd(op *partition.Op, seen *Seen, holds bool, e *partition.Entry, out *partition.Outcome) {
	value := partition.Content{}.Value()
	if out.Existed {
		value, e.Expires = seen.Record.Value, seen.Record.Expires
	}
	c, err := partition.ContentOf(value)
	if err == nil {
		out.Sum, err = c.Number()
	}
	sum, inBounds := op.Add.To(out.Sum)
	out.NoNumber = err != nil
	if out.Failed = out.NoNumber || !holds || !inBounds; !out.Failed {
		e.Kind, e.Value, e.Sum = partition.EntryPut, append(strconv.AppendInt(nil, sum, 10), value[len(c.Bytes):]...), sum
	}
}

// accept gives an entry its ID, stores it here and sends it to the other copies.
func (p *primary) accept(e partition.Entry, t Ticket) {
	e.ID = partition.EntryID{Term: p.row.Term, Seq: p.log.Last.Seq + 1}
	p.unnoted = p.node.now
	p.pending[string(e.Key)] = e.ID.Seq
	p.dedupe.add(&e.LogRecord)
	p.wait(waiter{seq: e.ID.Seq, ticket: t, kind: waitWrite})
	p.append(p.window.push(e))
	p.hasEntries()
}

// checkRead is Node.CheckRead at the primary.
func (p *primary) checkRead(key []byte) error {
	if Failpoint(readWithoutCheck) {
		return nil
	}
	if _, ok := p.pending[string(key)]; ok {
		return ErrPending
	}
	if !p.hasLeases() {
		return errNoLease
	}
	return nil
}
