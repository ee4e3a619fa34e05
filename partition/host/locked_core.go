package host

import (
	"fmt"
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
