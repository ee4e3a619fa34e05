package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
	"pipelinedht/partition/txn"
)

// Intents
//
// An intent is a transaction's lock on one key: see package txn for the protocol and its invariants. It is a record
// under a hidden key, which the primary also has in memory, with the writes that wait for it.
//
// A lock ends when its Resolve is appended, not when that commits. The next write of the key follows it in the log, and
// so cannot commit without it. A hot key thus passes from one transaction to the next within one fsync.

// keyLock is an intent, and what waits for it.
type keyLock struct {
	txn.Intent
	stamp   partition.Stamp // of the intent's record
	since   health.Instant  // when the intent was made, or adopted
	dueAt   health.Instant  // when OverdueIntents returns it next
	queue   []*queuedWrite  // oldest first
	readers []Ticket
	// isReleased is set if the attempt is aborted, but too few replicas are in sync to remove its intent.
	isReleased bool
}

// queuedWrite is an operation or a step that waits for a locked key. Its lookups are kept current meanwhile.
type queuedWrite struct {
	ticket  Ticket
	op      partition.Op // unless step is set
	step    *txn.Step
	lookups StepLookups
	// dueAt is for the lock that a Prepare takes. Its time in the queue counts, because its coordinator may have timed
	// out meanwhile. A queue of such attempts would otherwise block the key for intentOverdue each.
	dueAt health.Instant
}

// StepLookups are the records that a step depends on.
type StepLookups struct {
	Key     Lookup // for Prepare, Check and Decide; with the value for a get or an add
	Receipt Lookup // for Decide, Abort and Rescue; with the value
}

const (
	// intentOverdue is the age at which a primary asks whether an intent's coordinator is still at work. Most intents
	// live for milliseconds.
	intentOverdue = 500 * time.Millisecond
	// intentRecheck is how often it asks from then on.
	intentRecheck = 200 * time.Millisecond
)

var (
	errHiddenKey    = fmt.Errorf("%w: the key is reserved", partition.ErrUnavailable)
	errMisdirected  = fmt.Errorf("%w: the step is not for this partition", partition.ErrUnavailable)
	errLevelRises   = fmt.Errorf("%w: not all nodes know of the new feature level yet", partition.ErrUnavailable)
	errPaused       = fmt.Errorf("%w: transactions pause for the start of a backup", partition.ErrUnavailable)
	errExpiredLater = fmt.Errorf("%w: the value has expired while the key was locked", partition.ErrUnavailable)
	errOrphaned     = fmt.Errorf("%w: the coordinator did not respond", partition.ErrUnavailable)
	errReleased     = fmt.Errorf("%w: the attempt was given up while it waited", partition.ErrUnavailable)
)

// Step executes a step of a transaction on this node as primary. If it returns nil, a Completion for t will follow.
// Otherwise nothing took effect, and the errors are those of Propose. Step retains s.
func (n *Node) Step(t Ticket, s *txn.Step, lookups StepLookups, now health.Instant, wall partition.Stamp) error {
	n.setTime(now)
	p, err := n.servingPrimary(s.Partition, s.Term)
	key := s.Line.Op.Key
	switch {
	case err != nil:
		return err
	case n.m.Level < partition.TxnLevel:
		return fmt.Errorf("%w: this node has yet to learn of feature level %d", partition.ErrUnavailable, partition.TxnLevel)
	case s.HasKey() && (txn.IsHidden(key) || partition.Of(key, len(n.replicas)) != p.id):
		return errMisdirected
	}
	return p.step(t, s, lookups, wall)
}

func (p *primary) step(t Ticket, s *txn.Step, lookups StepLookups, wall partition.Stamp) error {
	switch s.Kind {
	case txn.Prepare:
		return p.prepare(t, s, lookups, wall)
	case txn.Check:
		return p.checkLine(t, s, lookups, wall)
	case txn.Resolve:
		return p.resolve(t, s, wall)
	case txn.Decide:
		return p.decide(t, s, lookups, wall)
	case txn.Rescue:
		return p.rescueReceipt(t, s, lookups, wall)
	}
	return p.abort(t, s, lookups)
}

// prepare evaluates a line, and stores the result as an intent.
func (p *primary) prepare(t Ticket, s *txn.Step, lookups StepLookups, wall partition.Stamp) error {
	key := s.Line.Op.Key
	if p.node.now < p.node.pausedUntil {
		return errPaused
	}
	if err := p.checkReplicas(&partition.Op{Kind: partition.OpPut}, &Lookup{}); err != nil {
		return err
	}

	after, err := p.refresh(key, &lookups.Key, s.Line.Op.NeedsRecord())
	if err != nil {
		return err
	}

	held := p.locks[string(key)]
	if held != nil {
		if s.Wait {
			return p.enqueue(key, held, &queuedWrite{ticket: t, step: s, lookups: lookups, dueAt: p.node.now.Add(intentOverdue)})
		}
		p.node.out.complete(Completion{Ticket: t, Reply: &txn.Reply{Status: txn.Busy}})
		return nil
	}

	write, reply, err := p.evaluateLine(s, &lookups.Key, wall)
	switch {
	case err != nil:
		return err
	case reply.Status != txn.Done || reply.Result.Failed:
		return p.replyAfter(after, t, reply)
	case !s.Line.Writes() && failpoint.On(failpoint.CheckUnlocked):
		return p.replyAfter(after, t, reply)
	}

	l := &keyLock{Intent: txn.Intent{Attempt: s.Attempt, Write: write}, stamp: p.nextStamp(wall), dueAt: p.node.now.Add(intentOverdue)}
	if p.isAtReceiptLevel() && startsTTL(&s.Line.Op, &write) {
		l.TTL = s.Line.Op.TTL
		reply.Result.AwaitsCommit = true
	}
	p.lock(string(key), l)
	p.accept(waiter{ticket: t, reply: reply}, hiddenEntry(partition.EntryPut, txn.IntentKey(key), l.stamp, l.Value()))
	return nil
}

// checkLine evaluates a line of an attempt that is refused anyway. A locked key has no known value, because its intent
// may be committed.
func (p *primary) checkLine(t Ticket, s *txn.Step, lookups StepLookups, wall partition.Stamp) error {
	key := s.Line.Op.Key
	if p.locks[string(key)] != nil {
		p.node.out.complete(Completion{Ticket: t, Reply: &txn.Reply{Status: txn.Busy}})
		return nil
	}

	after, err := p.refresh(key, &lookups.Key, true)
	if err != nil {
		return err
	}
	_, reply, err := p.evaluateLine(s, &lookups.Key, wall)
	if err != nil {
		return err
	}

	// The client is told only of a failure, so only that must wait until the write that it reveals is committed.
	if !reply.Result.Failed {
		after = 0
	}
	return p.replyAfter(after, t, reply)
}

// startsTTL reports whether the entry of an operation has the operation's TTL, and not the expiry of the old value.
func startsTTL(op *partition.Op, write *partition.Entry) bool {
	keepsExpiry := write.Existed && (op.KeepEnd || op.Kind == partition.OpAdd)
	return write.Kind == partition.EntryPut && op.TTL != 0 && !keepsExpiry
}

// evaluateLine is evaluate for a line of a transaction.
func (p *primary) evaluateLine(s *txn.Step, lookup *Lookup, wall partition.Stamp) (partition.Entry, *txn.Reply, error) {
	op := &s.Line.Op
	rec := &lookup.Record
	if !op.NeedsRecord() { // as in propose: the old value does not matter, even if it has expired
		lookup = &Lookup{}
	}
	if err := p.checkTime(op, lookup); err != nil {
		return partition.Entry{}, nil, err
	}

	var write partition.Entry
	var res txn.Result
	if s.Line.Writes() {
		write, res.Outcome = p.evaluate(op, lookup, wall)
	} else if lookup.live() {
		res.Existed = true
		res.Stamp = rec.Stamp
	}

	switch {
	case write.Kind != 0:
		write.Ended = rec.Expires
		res = txn.Result{Outcome: outcomeOf(&write.LogRecord, 0), Expires: write.Expires}
	case s.Line.Writes():
		if res.Existed {
			res.Expires = rec.Expires
		}
	case !op.Condition.Holds(res.Existed, res.Stamp):
		res.Failed = true
	case s.Line.Get && res.Existed && len(rec.Value)+rec.LeftOut > s.MaxBytes:
		return write, &txn.Reply{Status: txn.TooLarge}, nil
	case s.Line.Get && res.Existed:
		res.Value = rec.Value
		res.Expires = rec.Expires
	}
	return write, &txn.Reply{Result: res}, nil
}

// resolve removes an intent, with its write or without, and executes the writes that have waited for it. It needs no
// disk space, because a full disk must not keep keys locked.
func (p *primary) resolve(t Ticket, s *txn.Step, wall partition.Stamp) error {
	key := s.Line.Op.Key
	l := p.locks[string(key)]
	if err := p.checkReplicas(&partition.Op{Kind: partition.OpDelete}, &Lookup{}); err != nil {
		if l != nil && l.Attempt.ID == s.Attempt.ID && !s.Commit {
			p.admitReaders(key, l)
		}
		return err
	}

	if l != nil && l.Attempt.ID != s.Attempt.ID { // its Prepare may still be waiting
		p.dropQueued(l, errReleased, func(id partition.OpID) bool { return id == s.Attempt.ID })
	}
	if l == nil || l.Attempt.ID != s.Attempt.ID {
		return p.replyAfter(p.lastResolve(key), t, &txn.Reply{}) // another Resolve may still be uncommitted
	}
	if s.Orphaned {
		p.dropQueued(l, errOrphaned, func(id partition.OpID) bool { return id.Node == s.Attempt.ID.Node })
	}

	var write partition.Entry
	if s.Commit && l.Write.Kind != 0 {
		write = l.Write
		write.Key = key
		write.Stamp = l.stamp
		write.Import = !failpoint.On(failpoint.ResolveAsNew)
		write.Expires = l.ExpiresAfter(s.DecidedAt)
		if write.Kind != partition.EntryPut {
			write.Kind = p.removalKind() // a node may have started to import since the Prepare
		}
	}
	p.removeIntent(waiter{ticket: t, reply: &txn.Reply{}}, key, write, wall)
	return nil
}

// dropQueued fails the steps of some attempts that wait for a lock.
func (p *primary) dropQueued(l *keyLock, err error, matches func(attempt partition.OpID) bool) {
	l.queue = slices.DeleteFunc(l.queue, func(q *queuedWrite) bool {
		drop := q.step != nil && matches(q.step.Attempt.ID)
		if drop {
			p.node.out.complete(Completion{Ticket: q.ticket, Err: err})
		}
		return drop
	})
}

// removeIntent unlocks a key. It appends the removal of the intent, as a pair with write unless that has no Kind.
func (p *primary) removeIntent(done waiter, key []byte, write partition.Entry, wall partition.Stamp) {
	l := p.locks[string(key)]
	p.unlock(string(key))

	removal := hiddenEntry(partition.EntryDelete, txn.IntentKey(key), max(p.nextStamp(wall), write.Stamp+1), nil)
	if write.Kind != 0 {
		p.accept(done, write, removal)
	} else {
		p.accept(done, removal)
	}

	p.resolving = append(p.resolving, resolvingIntent{p.log.Last.Seq, key, l.Attempt.Deadline})
	for _, reader := range l.readers {
		p.wait(waiter{seq: p.log.Last.Seq, ticket: reader, kind: waitUnchanged})
	}
	p.runQueue(key, l.queue, wall)
}

// runQueue executes the writes that have waited for a key, until one locks it again.
func (p *primary) runQueue(key []byte, queue []*queuedWrite, wall partition.Stamp) {
	for len(queue) > 0 && p.locks[string(key)] == nil {
		p.runQueued(queue[0], wall)
		l := p.locks[string(key)]
		if l != nil {
			l.dueAt = queue[0].dueAt
		}
		queue[0] = nil // so that its value can be freed
		queue = queue[1:]
	}

	// Whatever was written here is still uncommitted, so this catches every change that the rest has waited through.
	for _, q := range queue {
		p.refresh(key, &q.lookups.Key, false)
		if q.step != nil && q.step.Kind == txn.Decide {
			p.refresh(q.step.Attempt.Receipt.ReceiptKey(), &q.lookups.Receipt, false)
		}
	}
	if len(queue) > 0 {
		p.locks[string(key)].queue = queue
	}
}

func (p *primary) runQueued(q *queuedWrite, wall partition.Stamp) {
	q.lookups.Key.Applied = p.log.Commit
	q.lookups.Receipt.Applied = p.log.Commit

	completion := Completion{Ticket: q.ticket}
	accepted := false
	if q.step != nil {
		completion.Err = p.step(q.ticket, q.step, q.lookups, wall)
		accepted = completion.Err == nil
	} else {
		accepted, completion.Outcome, completion.Err = p.propose(q.ticket, &q.op, q.lookups.Key, wall)
	}

	if errors.Is(completion.Err, ErrExpired) {
		completion.Err = errExpiredLater
	}
	if !accepted {
		p.node.out.complete(completion)
	}
}

// replyAfter responds to a step that has made no entry, once the entry on which the reply depends is committed. Such a
// reply is a read, so it needs leases.
func (p *primary) replyAfter(seq partition.Seq, t Ticket, reply *txn.Reply) error {
	switch {
	case seq > p.log.Commit:
		p.wait(waiter{seq: seq, ticket: t, kind: waitUnchanged, reply: reply})
	case !p.hasLeases():
		return errNoLease
	default:
		p.node.out.complete(Completion{Ticket: t, Reply: reply})
	}
	return nil
}

func hiddenEntry(kind partition.EntryKind, key []byte, stamp partition.Stamp, value []byte) partition.Entry {
	return partition.Entry{LogRecord: partition.LogRecord{Kind: kind, Key: key, Stamp: stamp}, Value: value}
}

func (p *primary) lock(key string, l *keyLock) {
	if p.locks == nil {
		p.locks = make(map[string]*keyLock)
	}
	assert(p.locks[key] == nil, "a key has at most one intent")
	l.since = p.node.now
	p.locks[key] = l
	p.node.intents++
	p.node.led.markActive(p.id)
}

func (p *primary) unlock(key string) {
	delete(p.locks, key)
	p.node.intents--
}

// dropLocks forgets the intents at the end of the term, and fails what waits for them. None of that took effect.
func (p *primary) dropLocks() {
	for _, key := range slices.Sorted(maps.Keys(p.locks)) {
		p.failQueue(p.locks[key], partition.ErrNotPrimary)
		p.unlock(key)
	}
}

// failQueue fails all that waits for a lock.
func (p *primary) failQueue(l *keyLock, err error) {
	for _, q := range l.queue {
		p.node.out.complete(Completion{Ticket: q.ticket, Err: err})
	}
	for _, t := range l.readers {
		p.node.out.complete(Completion{Ticket: t, Err: err})
	}
	l.queue, l.readers = nil, nil
}

// Cancel fails a request that waits for a locked key in a partition, with partition.ErrUnavailable. It does nothing to
// any other request.
func (n *Node) Cancel(t Ticket, id partition.ID) {
	r := n.replica(id)
	if r == nil || r.primary == nil {
		return
	}

	for key, l := range r.primary.locks {
		waiting := len(l.queue) + len(l.readers)
		l.queue = slices.DeleteFunc(l.queue, func(q *queuedWrite) bool { return q.ticket == t })
		l.readers = slices.DeleteFunc(l.readers, func(reader Ticket) bool { return reader == t })
		if len(l.queue)+len(l.readers) < waiting {
			n.out.complete(Completion{Ticket: t, Err: l.blockedError([]byte(key))})
		}
	}
}

// storedIntents is the progress of loading the intents, the last step of recovery (T2).
type storedIntents struct {
	loading bool
	loaded  bool
	at      partition.EntryID // where the log ended when they were read
	records []partition.KeyState
}

// hasIntents reports whether the intents of the log are in memory. If not, it has them read.
func (p *primary) hasIntents() bool {
	s := &p.stored
	hasNone := p.node.m.Level < partition.TxnLevel || p.log.Last.Seq == 0
	areLoaded := s.loaded && s.at == p.log.Last
	if hasNone || areLoaded || failpoint.On(failpoint.ForgetIntents) {
		return true
	}
	if !s.loading {
		*s = storedIntents{loading: true}
		p.node.out.addJob(Job{Kind: JobIntents, Partition: p.id, Term: p.row.Term, After: p.log.Last})
	}
	return false
}

// onIntentsRead handles the result of a JobIntents. After an error, the next tick tries again.
func (p *primary) onIntentsRead(job Job, result JobResult) {
	p.stored = storedIntents{loaded: result.Err == nil, at: job.After, records: result.Intents}
	if result.Err == nil {
		p.advanceRecovery()
	}
}

// adoptIntents locks the keys of the loaded intents. They are overdue at once, since a failover has taken seconds.
func (p *primary) adoptIntents() {
	for _, rec := range p.stored.records {
		key, _ := txn.LockedKey(rec.Key)
		if intent, err := txn.IntentOf(rec.Value); err == nil {
			p.lock(string(key), &keyLock{Intent: intent, stamp: rec.Stamp, dueAt: p.node.now})
		}
	}
	p.stored = storedIntents{}
}

// OverdueIntent is an attempt that has held keys on this node for long.
type OverdueIntent struct {
	Attempt txn.Attempt
	Keys    [][]byte
}

// OverdueIntents returns the attempts that the caller should finish (txn.Finish), unless their coordinators are still
// at work. It returns them again for as long as their intents exist. It also fails what waits for a stuck lock, so call it
// at every tick.
func (n *Node) OverdueIntents(now health.Instant) (overdue []OverdueIntent) {
	n.setTime(now)
	if n.intents == 0 {
		return nil
	}

	index := make(map[partition.OpID]int)
	for _, r := range n.replicas {
		if r == nil || r.primary == nil || len(r.primary.locks) == 0 {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(r.primary.locks)) {
			l := r.primary.locks[key]
			if l.isStuck(n.now) {
				r.primary.failQueue(l, l.blockedError([]byte(key)))
			}
			if n.now < l.dueAt {
				continue
			}

			l.dueAt = n.now.Add(intentRecheck)
			i, ok := index[l.Attempt.ID]
			if !ok {
				i = len(overdue)
				index[l.Attempt.ID] = i
				overdue = append(overdue, OverdueIntent{Attempt: l.Attempt})
			}
			overdue[i].Keys = append(overdue[i].Keys, []byte(key))
		}
	}
	return overdue
}

// NoIntent is later than the deadline of any intent.
const NoIntent = ^partition.Time(0)

// OldestIntent returns the earliest deadline among the intents of a partition, or NoIntent. An intent counts until its
// Resolve is committed. term and the errors are as in CheckRead.
func (n *Node) OldestIntent(id partition.ID, term partition.Term, now health.Instant) (partition.Time, error) {
	n.setTime(now)
	p, err := n.servingPrimary(id, term)
	switch {
	case err != nil:
		return 0, err
	case !p.hasLeases():
		return 0, errNoLease
	case failpoint.On(failpoint.HideIntents):
		return NoIntent, nil
	}

	oldest := NoIntent
	for _, r := range p.resolving {
		oldest = min(oldest, r.deadline)
	}
	for _, l := range p.locks {
		oldest = min(oldest, l.Attempt.Deadline)
	}
	return oldest, nil
}

// resolvingIntent is an intent whose Resolve is not committed yet.
type resolvingIntent struct {
	seq      partition.Seq // of the entry that removes it
	key      []byte
	deadline partition.Time
}

// lastResolve returns the sequence of the newest uncommitted Resolve of a key, or 0.
func (p *primary) lastResolve(key []byte) partition.Seq {
	for _, r := range slices.Backward(p.resolving) {
		if string(r.key) == string(key) {
			return r.seq
		}
	}
	return 0
}

// PauseTransactions refuses new intents, and the decisions of attempts that have some, until the given instant. So all
// intents soon go, and no transaction is in part on this node and in part still to come. An instant that has passed
// ends the pause.
func (n *Node) PauseTransactions(until health.Instant) { n.pausedUntil = until }
