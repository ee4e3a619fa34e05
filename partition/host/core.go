package host

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// lockedCore is the protocol core (replica.Node) with its lock. Every use of the core holds mu. Most inputs
// go through do, and most questions through look. Others, such as propose and checkRead, take mu themselves.
type lockedCore struct {
	cfg    *Config
	clock  func() health.Instant // of leases
	leases *leaseClock           // the same one
	// timeAtStart returns the cluster's time for a node that starts now, from the machine's time of day.
	timeAtStart func() partition.Time
	// deliver passes the core's output to the parts of the Host that do the work. It must not wait. It is
	// called under mu, so the work has the core's order.
	deliver func(replica.Ready)

	// mu guards the fields below, and all that the core tells of its commits (watcher). It is held for
	// microseconds, and never during I/O or a wait. So the callbacks that run under it must not block:
	// deliver, waiter.then and the watchers.
	mu      sync.Mutex
	core    *replica.Node
	ended   error // the reason why the Host accepts nothing any more; nil while it runs
	stops   int64 // leaseClock.stops that the core knows of
	stalls  health.ClockStalls
	waiters waiters
	watched watched
}

// newLockedCore returns the core for the copies that were found in the store. ahead is by how many
// microseconds the cluster's time was ahead of the machine's time of day.
func newLockedCore(cfg *Config, found []storage.Replica, ahead int64, deliver func(replica.Ready)) *lockedCore {
	positions := make(map[partition.ID]partition.Position, len(found))
	for _, c := range found {
		positions[c.Partition] = c.Position
	}
	protocol := replica.DefaultConfig(cfg.Self, cfg.Incarnation)
	protocol.Tombstones = cfg.Tombstones
	timeAtStart := func() partition.Time { return partition.Time(cfg.TrustedWallClock().UnixMicro() + ahead - timeError) }
	protocol.Time = timeAtStart()
	leases := newLeaseClock(cfg)
	return &lockedCore{
		cfg: cfg, timeAtStart: timeAtStart, clock: leases.read, leases: leases, deliver: deliver,
		core:    replica.New(protocol, positions, leases.clock()),
		waiters: waiters{open: make(map[replica.Ticket]*waiter)},
		watched: make(watched),
	}
}

// do gives the core one input, and then passes on the core's output. False: the Host has ended and the core
// got nothing. The clock is read under the lock, so for the core it never goes back.
func (c *lockedCore) do(input func(core *replica.Node, now health.Instant)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil {
		return false
	}
	now := c.clock()
	c.noteStopsLocked()
	input(c.core, now)
	c.dispatchLocked()
	return true
}

// noteStopsLocked tells the core if the clock has stood still. It must be called after the clock was read,
// and before the core decides by a lease.
func (c *lockedCore) noteStopsLocked() {
	if stops := c.leases.stops.Load(); stops != c.stops {
		c.stops = stops
		now := c.leases.clock()
		c.stalls.Record(now)
		c.core.LoseLeases(c.timeAtStart(), now)
	}
}

// look calls f with the core, for questions that cause no output. It returns the error of f, or the reason
// why the Host has ended.
func (c *lockedCore) look(f func(core *replica.Node) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil {
		return c.ended
	}
	c.noteStopsLocked()
	return f(c.core)
}

// dispatchLocked passes on the core's output.
func (c *lockedCore) dispatchLocked() {
	ready := c.core.Ready()
	for _, a := range ready.Responses {
		c.waiters.answer(a)
	}
	for _, e := range ready.Committed {
		c.watched.committed(e)
	}
	c.deliver(ready)
}

// end makes the core refuse all new input, and ends all operations that wait.
func (c *lockedCore) end(reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == nil {
		c.ended = fmt.Errorf("%w: %s", partition.ErrUnavailable, reason)
	}
	for ticket, w := range c.waiters.open {
		err := c.ended
		if w.write {
			err = fmt.Errorf("%w: %s", partition.ErrUnknown, reason)
		}
		c.waiters.answer(replica.Response{Ticket: ticket, Err: err})
	}
	c.watched.endOld(nil)
}

// messages takes the core's messages to other copies.
func (c *lockedCore) messages() []replica.Outbound {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.core.Messages()
}

// writes takes what the core wants to be stored.
func (c *lockedCore) writes() []replica.Write {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.core.Writes(c.clock())
}

// jobDone gives the core the result of a job.
func (c *lockedCore) jobDone(job replica.Job, result replica.JobResult) {
	c.do(func(core *replica.Node, now health.Instant) { core.JobDone(job, result, now) })
}

// checkRead returns nil if a value that was read after at was loaded may be answered. It returns
// replica.ErrPending if the key has an open write.
func (c *lockedCore) checkRead(at *router.Routes, p partition.ID, key []byte) error {
	// The clock is read outside the lock, because that is a system call. That is safe: the value was read
	// before the clock, so a lease that is valid at this time covers the value.
	now := c.clock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil {
		return c.ended
	}
	c.noteStopsLocked()
	return c.core.CheckRead(p, at.Table[p].Term, key, now)
}

// pending returns the keys in the range from from to last that have an open write. With an error, nothing
// that was read of the other keys before now may be shown.
func (c *lockedCore) pending(at *router.Routes, p partition.ID, from, last []byte, now health.Instant) (keys [][]byte, err error) {
	err = c.look(func(core *replica.Node) error {
		// The check needs a key without an open write. No key is empty, so the empty one is such a key.
		if err := core.CheckRead(p, at.Table[p].Term, nil, now); err != nil {
			return err
		}
		keys = core.Pending(p, from, last)
		return nil
	})
	return keys, err
}

// awaitRead returns a waiter for the result of a key's open write.
func (c *lockedCore) awaitRead(by rpc.Caller, at *router.Routes, p partition.ID, key []byte) (w *waiter, err error) {
	now := c.clock()
	err = c.look(func(core *replica.Node) error {
		if w, err = c.waiters.next(by, p, len(key), false); err != nil {
			return err
		}
		if err := core.AwaitRead(w.ticket, p, at.Table[p].Term, key, now); err != nil {
			return err
		}
		c.waiters.add(w, new(sync.WaitGroup))
		return nil
	})
	return w, err
}

// propose passes an operation to the core. If the core accepts it, propose returns a waiter for the answer.
// Without a waiter nothing took effect, and the outcome or the error is the answer.
func (c *lockedCore) propose(by rpc.Caller, p partition.ID, op *partition.Op, seen replica.Seen) (*waiter, partition.Outcome, error) {
	var now health.Instant // zero: the time of the last tick, enough if the outcome needs no lease
	if op.NeedsRecord() || op.TTL != 0 {
		now = c.clock()
	}
	wall := c.wall()
	c.mu.Lock()
	defer c.mu.Unlock()
	w, out, err := c.proposeLocked(by, p, op, seen, now, wall, new(sync.WaitGroup))
	c.dispatchLocked()
	return w, out, err
}

// wall returns the time of day in microseconds since 1970.
func (c *lockedCore) wall() partition.Stamp {
	return partition.Stamp(c.cfg.TrustedWallClock().UnixMicro())
}

// proposeLocked is propose without dispatchLocked, which the caller must call. answered counts the operations
// that still wait for an answer.
func (c *lockedCore) proposeLocked(
	by rpc.Caller, p partition.ID, op *partition.Op, seen replica.Seen, now health.Instant, wall partition.Stamp, answered *sync.WaitGroup,
) (*waiter, partition.Outcome, error) {
	if c.ended != nil {
		return nil, partition.Outcome{}, c.ended
	}
	w, err := c.waiters.next(by, p, len(op.Key)+len(op.Value)+len(seen.Record.Value), true)
	if err != nil {
		return nil, partition.Outcome{}, err
	}
	c.noteStopsLocked()
	accepted, out, err := c.core.Propose(w.ticket, op, seen, now, wall)
	if !accepted {
		return nil, out, err
	}
	c.waiters.add(w, answered)
	return w, out, err
}

// Limits for operations that wait for the answer of the core (replica.Node), in bytes of keys and values.
// Above them an operation is refused with partition.ErrUnavailable, and its router tries again. One operation
// is always accepted, however large it is.
const (
	maxWaitingBytes   = 256 << 20 // on this node
	maxPartitionBytes = 32 << 20  // in one partition; after a failure a copy may need all of it at once
	waitingBytes      = 128       // what an operation counts for in addition to key and value
)

var (
	errPartitionFull = fmt.Errorf("%w: too many bytes of writes wait in the key's partition", partition.ErrUnavailable)
	errNodeFull      = fmt.Errorf("%w: too many bytes of writes wait at the primary", partition.ErrUnavailable)
)

// waiter is an operation that the core has accepted and will answer. It stays in waiters.open until then,
// even if its caller has given up, because the core holds the operation's bytes until then.
type waiter struct {
	ticket replica.Ticket
	in     partition.ID
	bytes  int64
	write  bool
	by     rpc.Caller

	answered bool            // lockedCore.mu guards it
	done     *sync.WaitGroup // until there is an answer; the waiters of a batch share one
	answer   replica.Response
	then     func(replica.Response) // called with the answer, under lockedCore.mu, so it must not block; may be nil
}

// wait waits for the answer, or for the end of the wait (waiters.end).
func (w *waiter) wait() (replica.Response, error) {
	w.done.Wait()
	return w.answer, w.answer.Err
}

// end ends the wait with an answer. Only the first one counts.
func (w *waiter) end(a replica.Response) {
	if !w.answered {
		w.answered, w.answer = true, a
		w.done.Done()
		if w.then != nil {
			w.then(a)
		}
	}
}

// waiters are the operations that wait for the core's answer. lockedCore.mu guards them.
type waiters struct {
	open        map[replica.Ticket]*waiter
	bytes       int64   // sum of all in open; above maxWaitingBytes only with a single operation
	inPartition []int64 // the same for each partition, with maxPartitionBytes
	lastTicket  replica.Ticket
}

// next returns a waiter for an operation with so many bytes of key and value, or an error if there is no room
// for it.
func (ws *waiters) next(by rpc.Caller, p partition.ID, bytes int, write bool) (*waiter, error) {
	size := int64(bytes + waitingBytes)
	switch {
	case ws.inPartition[p] > 0 && ws.inPartition[p]+size > maxPartitionBytes:
		return nil, errPartitionFull
	case ws.bytes > 0 && ws.bytes+size > maxWaitingBytes:
		return nil, errNodeFull
	}
	ws.lastTicket++
	return &waiter{ticket: ws.lastTicket, in: p, bytes: size, write: write, by: by}, nil
}

// add registers w for the answer to its ticket.
func (ws *waiters) add(w *waiter, done *sync.WaitGroup) {
	w.done = done
	done.Add(1)
	ws.open[w.ticket] = w
	ws.bytes += w.bytes
	ws.inPartition[w.in] += w.bytes
}

// answer passes an answer to its waiter.
func (ws *waiters) answer(a replica.Response) {
	w := ws.open[a.Ticket]
	if w == nil {
		return
	}
	delete(ws.open, a.Ticket)
	ws.bytes -= w.bytes
	ws.inPartition[w.in] -= w.bytes
	w.end(a)
}

// endWaits ends the wait of the operations for which isOver returns true. It is called once a tick. A timer
// for each write would take 2 % of the write's CPU.
func (c *lockedCore) endWaits(isOver func(*waiter) bool) {
	c.mu.Lock()
	waiting := slices.Collect(maps.Values(c.waiters.open))
	c.mu.Unlock()
	for _, w := range waiting {
		if !isOver(w) {
			continue
		}
		err := fmt.Errorf("%w: a write of the key is under way", partition.ErrUnavailable)
		if w.write {
			err = fmt.Errorf("%w: not all replicas have stored the write yet", partition.ErrUnknown)
		}
		c.mu.Lock()
		w.end(replica.Response{Err: err})
		c.mu.Unlock()
	}
}

// watcher learns what is committed in one partition while this node is its primary. Its methods are called
// under lockedCore.mu, so they must neither block nor call the Host.
//
// To miss no change, register the watcher first, then read the store. The watcher learns of all later
// commits.
type watcher interface {
	// committed is called for each entry when it is committed, in order and without a gap. The entry is
	// shared. It may be kept, but not changed.
	committed(c replica.CommittedEntry)
	// ended is called last: the term is over, or the Host has ended. Another node may be primary now, so
	// there may be changes that the watcher does not learn of.
	ended()
}

// watched are the partitions that have watchers. This is the only place where a primary tells others what is
// committed. lockedCore.mu guards it.
type watched map[partition.ID]*watchedTerm

// watchedTerm has the watchers of one partition, in one term of this node as primary.
type watchedTerm struct {
	term     partition.Term
	watchers []watcher // only a few, because all waiters for single keys share one
}

// watchLocked registers w for what is committed in a partition from now on, unless it is registered. term is
// the partition's term in the map that the caller uses. Errors: partition.ErrNotPrimary;
// partition.ErrUnavailable, this node does not serve the partition yet, or the Host has ended.
func (c *lockedCore) watchLocked(p partition.ID, term partition.Term, w watcher) error {
	if c.ended != nil {
		return c.ended
	}
	t := c.watched[p]
	if t != nil && t.term == term && slices.Contains(t.watchers, w) {
		return nil
	}
	if err := c.core.Watch(p, term); err != nil {
		return err
	}
	if t == nil {
		t = &watchedTerm{term: term}
		c.watched[p] = t
	}
	t.watchers = append(t.watchers, w)
	return nil
}

// unwatchLocked ends watchLocked. It may be called after watcher.ended, too.
func (c *lockedCore) unwatchLocked(p partition.ID, w watcher) {
	t := c.watched[p]
	if t == nil {
		return
	}
	t.watchers = slices.DeleteFunc(t.watchers, func(other watcher) bool { return other == w })
	if len(t.watchers) == 0 {
		delete(c.watched, p)
		c.core.Unwatch(p)
	}
}

// committed passes an entry to the partition's watchers.
func (ws watched) committed(c replica.CommittedEntry) {
	if t := ws[c.Partition]; t != nil {
		for _, w := range t.watchers {
			w.committed(c)
		}
	}
}

// endOld ends the watches of partitions that have another term in m. If m is nil, it ends all.
func (ws watched) endOld(m *partition.Map) {
	for p, t := range ws {
		if m != nil && m.Table[p].Term == t.term {
			continue
		}
		delete(ws, p)
		for _, w := range t.watchers {
			w.ended()
		}
	}
}
