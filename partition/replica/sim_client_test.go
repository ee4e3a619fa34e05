package replica

import (
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// simClient runs random operations one at a time, routing and retrying them as a real node does. Some attempts are
// delayed.
type simClient struct {
	w         *simulation
	id        int
	only      []partition.ID // the partitions to use; nil means all
	committed [simPartitions]partition.Seq
	seen      map[string]partition.Timestamp
	call      *simCall
	isRetired bool // the client starts no more operations
}

// simCall is one operation, from invocation to completion.
type simCall struct {
	client    *simClient
	op        partition.Op
	read      bool
	partition partition.ID
	start     time.Duration
	deadline  time.Duration
	ambiguous bool
	done      bool
	ids       []partition.OpID // every operation ID used so far
	// version is the ring version that the latest attempt used. A retry never goes back to an older map.
	version partition.RingVersion

	then        func() // if set, called on completion instead of starting the next operation
	hasResponse bool
	outcome     partition.Outcome // a read sets only Timestamp
	record      partition.Record
}

func (c *simClient) next() {
	w := c.w
	if w.clientsStopped || c.isRetired {
		return
	}
	if w.now < w.clientsPausedUntil {
		w.after(w.clientsPausedUntil-w.now, c.next)
		return
	}

	if c.seen == nil {
		c.seen = map[string]partition.Timestamp{}
	}
	id := partition.ID(w.rng.IntN(simPartitions))
	if c.only != nil {
		id = c.only[int(id)%len(c.only)]
	}
	key := w.oracle.keys[id][w.rng.IntN(simKeys)]
	if w.restore.done {
		key = w.oracle.keys[id][0] // use one key, so that new writes do not mask lost writes of the others
	}

	call := &simCall{client: c, partition: id, start: w.now, deadline: w.now + 4*time.Second}
	call.op = partition.Op{Key: []byte(key), Kind: partition.OpPut}
	switch w.rng.IntN(12) {
	case 10:
		call.op.Kind = partition.OpRenew
		fallthrough
	case 11:
		call.op.TTL = time.Duration(100+w.rng.IntN(4000)) * time.Millisecond
	case 0, 1, 2:
		call.read = true
	case 3:
		call.op.Kind = partition.OpDelete
	case 4:
		call.op.Condition.IfAbsent = true
	case 9:
		call.op.KeepExpiry = true
	case 5:
		call.op.Condition.IfTimestamp = []partition.Timestamp{c.seen[key]}
	case 6:
		call.op.Kind = partition.OpImport
		if w.rng.IntN(3) == 0 {
			call.op.Kind = partition.OpImportDelete
		}
		// Choose a timestamp close to the last one that the client saw for the key.
		call.op.Timestamp = c.seen[key] + partition.Timestamp(w.rng.IntN(1000)) - 500
		if call.op.Timestamp > 1<<62 || call.op.Timestamp == 0 {
			call.op.Timestamp = partition.Timestamp(w.nextOp + 1)
		}
	case 7:
		call.op.Kind = partition.OpSweep
	case 8:
		call.op.Kind, call.op.Add = partition.OpAdd, w.anyAdd()
		switch w.rng.IntN(4) {
		case 0:
			call.op.Condition.IfTimestamp = []partition.Timestamp{c.seen[key]}
		case 1:
			call.op.Condition.IfPresent = true
		}
		if w.rng.IntN(2) == 0 {
			call.op.TTL = time.Duration(100+w.rng.IntN(4000)) * time.Millisecond
		}
	}

	if call.op.Kind != partition.OpAdd {
		number := fmt.Appendf(nil, "%d", w.nextOp)
		if w.rng.IntN(8) == 0 {
			number = append(number, make([]byte, simLarge)...) // not a number, so adds fail
		}
		call.op.Value = partition.Content{Bytes: number}.Value()
	}

	call.newID(c.committed[id])
	c.call = call
	call.attempt()
}

func (k *simCall) newID(committed partition.Seq) {
	k.client.w.nextOp++
	k.op.ID = partition.OpID{Node: partition.NodeID(1000 + k.client.id), Incarnation: 1, Counter: k.client.w.nextOp}
	if k.op.Kind == partition.OpImport || k.op.Kind == partition.OpImportDelete {
		k.op.ID.Node = k.client.w.raft.latest().Peers[0].ID // only peers may import
		k.op.Since = 1                                      // marks a join's import, not a rollback's repair
	}
	k.op.Attempt, k.op.MadeAfter = 0, committed
	if k.op.TTL != 0 {
		k.client.w.oracle.lifetimes[k.op.ID] = lifetime{k.start, k.op.TTL}
	}
	if k.op.Kind == partition.OpAdd {
		k.client.w.oracle.addends[k.op.ID] = k.op.Add.By
	}
	if k.op.KeepExpiry || k.op.Kind == partition.OpAdd {
		k.client.w.oracle.keepsExpiry[k.op.ID] = true
	}
	k.ids = append(k.ids, k.op.ID)
}

// attempt sends the operation to the primary according to a random node's map.
func (k *simCall) attempt() {
	w := k.client.w
	if k.done {
		return
	}
	if w.now >= k.deadline {
		w.timedOut++
		k.giveUp()
		return
	}

	via := w.nodes[w.rng.IntN(len(w.nodes))]
	if via.core == nil || via.core.m == nil || via.core.m.Version < k.version {
		w.after(50*time.Millisecond, k.attempt)
		return
	}

	k.version = via.core.m.Version
	row := via.core.m.Rows[k.partition]
	to := w.node(row.Primary)
	k.op.Attempt++
	op := k.op
	op.Term = row.Term

	responded := false
	done := func(out partition.Outcome, rec partition.KeyState, err error) {
		if !responded {
			responded = true
			if err == nil && !k.read {
				w.oracle.checkMinInSync(to, &op)
			}
			k.onResponse(out, rec, err, op.ID)
		}
	}

	delay := time.Duration(20+w.rng.IntN(2000)) * time.Microsecond
	if !w.faultsOff && w.rng.Float64() < w.faulty.slow/2 {
		delay += time.Duration(w.rng.IntN(2500)) * time.Millisecond
	}
	w.after(delay, func() {
		lost := len(op.Value) >= simLarge && !k.read && w.blackholed[[2]partition.NodeID{via.id, to.id}]
		if to.core == nil || lost {
			return // the request is lost, and times out below
		}
		to.whenAwake(func() {
			if k.read {
				to.get(k.partition, row.Term, k.op.Key, done)
			} else {
				to.propose(op, Lookup{}, done)
			}
		})
	})

	w.after(time.Duration(300+w.rng.IntN(500))*time.Millisecond, func() {
		if !responded {
			responded = true
			k.onResponse(partition.Outcome{}, partition.KeyState{}, partition.ErrUnknown, op.ID)
		}
	})
}

func (k *simCall) onResponse(out partition.Outcome, rec partition.KeyState, err error, id partition.OpID) {
	w := k.client.w
	if k.done || id != k.op.ID {
		return
	}

	switch {
	case err == nil:
		k.done, k.hasResponse, k.outcome = true, true, out
		if rec.Found && !rec.Tombstone {
			k.record, k.outcome.Timestamp = rec.Record, rec.Timestamp
		}
		if w.restore.done {
			w.restore.recordWrite(&k.op, out)
			k.scheduleNext()
			return
		}

		w.observe()
		if k.read {
			w.oracle.checkRead(w, k, rec.Found && !rec.Tombstone, rec.Timestamp)
			k.client.seen[string(k.op.Key)] = rec.Timestamp
		} else {
			k.client.committed[k.partition] = max(k.client.committed[k.partition], out.Commit)
			w.oracle.checkWrite(w, k, out)
		}
		k.scheduleNext()
		return
	case errors.Is(err, partition.ErrUnknown):
		k.ambiguous = true
	case errors.Is(err, partition.ErrOldID):
		if k.ambiguous {
			k.giveUp()
			return
		}
		k.newID(out.Commit)
	}

	w.after(time.Duration(5+w.rng.IntN(100))*time.Millisecond, k.attempt)
}

func (k *simCall) giveUp() {
	k.done = true
	if !k.ambiguous && !k.read {
		for _, id := range k.ids {
			k.client.w.oracle.never[id] = true
		}
	}
	k.scheduleNext()
}

func (k *simCall) scheduleNext() {
	if k.then != nil {
		k.then()
		return
	}
	k.client.w.after(time.Duration(k.client.w.rng.IntN(60))*time.Millisecond, k.client.next)
}

func (n *simNode) ticket(done func(partition.Outcome, partition.KeyState, error)) Ticket {
	return n.await(func(a Completion) { done(a.Outcome, a.Record, a.Err) })
}

// await returns a new ticket, and arranges for done to receive its Completion.
func (n *simNode) await(done func(Completion)) Ticket {
	n.lastTicket++
	n.waiting[n.lastTicket] = done
	return n.lastTicket
}

// propose proposes an operation, and reads the store if the core needs the record.
func (n *simNode) propose(op partition.Op, seen Lookup, done func(partition.Outcome, partition.KeyState, error)) {
	t := n.ticket(done)
	var accepted bool
	var out partition.Outcome
	var err error
	n.input(func(now health.Instant) {
		accepted, out, err = n.core.Propose(t, &op, seen, now, n.wall())
	})

	id := partition.Of(op.Key, simPartitions)
	if accepted {
		n.mayCancel(t, id)
		return
	}

	delete(n.waiting, t)
	if errors.Is(err, ErrExpired) {
		n.expire(id, op.Key, func(error) {
			if n.core == nil {
				done(partition.Outcome{}, partition.KeyState{}, partition.ErrUnavailable)
			} else {
				n.propose(op, Lookup{}, done)
			}
		})
		return
	}
	if !errors.Is(err, ErrNeedRecord) {
		done(out, partition.KeyState{}, err)
		return
	}

	if n.unreadable(id) {
		done(partition.Outcome{}, partition.KeyState{}, partition.ErrUnavailable)
		return
	}
	look := n.lookup(id, op.Key)
	n.after(time.Duration(n.w.rng.IntN(3000))*time.Microsecond, func() { n.propose(op, look, done) })
}

// get is a linearizable read.
func (n *simNode) get(id partition.ID, term partition.Term, key []byte, done func(partition.Outcome, partition.KeyState, error)) {
	if n.core.m == nil || n.core.m.Rows[id].Primary != n.id || n.core.m.Rows[id].Term != term {
		done(partition.Outcome{}, partition.KeyState{}, partition.ErrNotPrimary)
		return
	}
	if n.w.txns == nil {
		n.readStore(id, term, key, done)
		return
	}
	n.passBarrier(id, term, key, func(err error) {
		if err != nil {
			done(partition.Outcome{}, partition.KeyState{}, err)
		} else {
			n.readStore(id, term, key, done)
		}
	})
}

// readStore reads a key from the simulated disk, and after a random delay asks the Node whether the value may be
// returned.
func (n *simNode) readStore(id partition.ID, term partition.Term, key []byte, done func(partition.Outcome, partition.KeyState, error)) {
	if n.unreadable(id) {
		done(partition.Outcome{}, partition.KeyState{}, partition.ErrUnavailable)
		return
	}
	state := partition.KeyState{Key: key}
	if d := n.disk[id]; d != nil {
		state.Record, state.Found = d.data[string(key)]
	}
	runID := n.runID
	n.w.after(time.Duration(n.w.rng.IntN(3000))*time.Microsecond, func() {
		if n.runID != runID {
			return
		}
		n.whenAwake(func() {
			err := n.core.CheckRead(id, term, key, n.clock())
			if errors.Is(err, ErrPending) {
				t := n.ticket(func(out partition.Outcome, rec partition.KeyState, err error) { n.finishRead(id, rec, err, done) })
				if err = n.core.AwaitRead(t, id, term, key, n.clock()); err == nil {
					return
				}
				delete(n.waiting, t)
			}
			n.finishRead(id, state, err, done)
		})
	})
}

// finishRead completes a read, unless its value has expired.
func (n *simNode) finishRead(id partition.ID, state partition.KeyState, err error, done func(partition.Outcome, partition.KeyState, error)) {
	if err == nil && state.Expires != 0 {
		now := n.core.Time(n.clock())
		if now == 0 {
			err = partition.ErrUnavailable
		} else if now >= state.Expires {
			n.expire(id, state.Key, func(error) { done(partition.Outcome{}, state, partition.ErrUnavailable) })
			return
		}
	}
	done(partition.Outcome{}, state, err)
}

// expire removes a key whose value has expired, and then calls done.
func (n *simNode) expire(id partition.ID, key []byte, done func(error)) {
	n.w.nextOp++
	op := partition.Op{Kind: partition.OpExpire, Key: key, Attempt: 1, Term: n.core.m.Rows[id].Term}
	op.ID = partition.OpID{Node: expirer, Incarnation: 1, Counter: n.w.nextOp}
	if c := n.core.replica(id); c != nil {
		op.MadeAfter = c.log.Commit
	}
	n.propose(op, Lookup{}, func(_ partition.Outcome, _ partition.KeyState, err error) { done(err) })
}

// anyAdd returns a random increment or decrement, often with a bound.
func (w *simulation) anyAdd() partition.Add {
	add := partition.Add{By: 1}
	limit := int64(w.nextOp) - int64(w.rng.IntN(20))
	if w.rng.IntN(3) == 0 {
		limit = int64(w.rng.IntN(4))
	}
	if w.rng.IntN(2) == 0 {
		add.By = -1
	}
	switch w.rng.IntN(4) {
	case 0:
		add.Max = &limit
	case 1:
		add.Min = &limit
	}
	return add
}
