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
	cfg        *Config
	clock      func() health.Instant // of leases
	leaseClock *leaseClock           // the same one
	// initialTTLTime returns the cluster's time for a node that starts now, from the machine's time of day.
	initialTTLTime func() partition.Time
	// deliver passes the core's output to the parts of the Host that do the work. It must not wait. It is
	// called under mu, so the work has the core's order.
	deliver func(replica.Ready)

	// mu guards the fields below, and all that the core tells of its commits (watcher). It is held for
	// microseconds, and never during I/O or a wait. So the callbacks that run under it must not block:
	// deliver, waiter.then and the watchers.
	mu         sync.Mutex
	node       *replica.Node
	stopErr    error // the reason why the Host accepts nothing any more; nil while it runs
	seenStalls int64 // leaseClock.stops that the core knows of
	stalls     health.ClockStalls
	inflight   inflightOps
	watched    watched
}

// newLockedCore returns the core for the copies that were found in the store. ahead is by how many
// microseconds the cluster's time was ahead of the machine's time of day.
func newLockedCore(cfg *Config, found []storage.Replica, offset int64, deliver func(replica.Ready)) *lockedCore {
	positions := make(map[partition.ID]partition.Position, len(found))
	for _, c := range found {
		positions[c.Partition] = c.Position
	}
	protocol := replica.DefaultConfig(cfg.Self, cfg.Incarnation)
	protocol.Tombstones = cfg.Tombstones
	timeAtStart := func() partition.Time {
		return partition.Time(cfg.TrustedWallClock().UnixMicro() + offset - ttlOffsetTolerance)
	}
	protocol.Time = timeAtStart()
	leases := newLeaseClock(cfg)
	return &lockedCore{
		cfg: cfg, initialTTLTime: timeAtStart, clock: leases.read, leaseClock: leases, deliver: deliver,
		node:     replica.New(protocol, positions, leases.monotonic()),
		inflight: inflightOps{byTicket: make(map[replica.Ticket]*inflightOp)},
		watched:  make(watched),
	}
}

// do gives the core one input, and then passes on the core's output. False: the Host has ended and the core
// got nothing. The clock is read under the lock, so for the core it never goes back.
func (c *lockedCore) do(input func(core *replica.Node, now health.Instant)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopErr != nil {
		return false
	}
	now := c.clock()
	c.checkClockStallLocked()
	input(c.node, now)
	c.dispatchLocked()
	return true
}

// checkClockStallLocked tells the core if the clock has stood still. It must be called after the clock was read,
// and before the core decides by a lease.
func (c *lockedCore) checkClockStallLocked() {
	if stops := c.leaseClock.stalls.Load(); stops != c.seenStalls {
		c.seenStalls = stops
		now := c.leaseClock.monotonic()
		c.stalls.Record(now)
		c.node.LoseLeases(c.initialTTLTime(), now)
	}
}

// query calls f with the core, for questions that cause no output. It returns the error of f, or the reason
// why the Host has ended.
func (c *lockedCore) query(f func(core *replica.Node) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopErr != nil {
		return c.stopErr
	}
	c.checkClockStallLocked()
	return f(c.node)
}

// dispatchLocked passes on the core's output.
func (c *lockedCore) dispatchLocked() {
	ready := c.node.Ready()
	for _, resp := range ready.Responses {
		c.inflight.complete(resp)
	}
	for _, e := range ready.Committed {
		c.watched.committed(e)
	}
	c.deliver(ready)
}

// stop makes the core refuse all new input, and ends all operations that wait.
func (c *lockedCore) stop(reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopErr == nil {
		c.stopErr = fmt.Errorf("%w: %s", partition.ErrUnavailable, reason)
	}
	for ticket, w := range c.inflight.byTicket {
		err := c.stopErr
		if w.write {
			err = fmt.Errorf("%w: %s", partition.ErrUnknown, reason)
		}
		c.inflight.complete(replica.Response{Ticket: ticket, Err: err})
	}
	c.watched.endOldTerms(nil)
}

// messages takes the core's messages to other copies.
func (c *lockedCore) messages() []replica.Outbound {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node.Messages()
}

// writes takes what the core wants to be stored.
func (c *lockedCore) writes() []replica.Write {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node.Writes(c.clock())
}

// jobDone gives the core the result of a job.
func (c *lockedCore) jobDone(job replica.Job, result replica.JobResult) {
	c.do(func(core *replica.Node, now health.Instant) { core.JobDone(job, result, now) })
}

// checkRead returns nil if a value that was read after at was loaded may be answered. It returns
// replica.ErrPending if the key has an open write.
func (c *lockedCore) checkRead(routes *router.Routes, p partition.ID, key []byte) error {
	// The clock is read outside the lock, because that is a system call. That is safe: the value was read
	// before the clock, so a lease that is valid at this time covers the value.
	now := c.clock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopErr != nil {
		return c.stopErr
	}
	c.checkClockStallLocked()
	return c.node.CheckRead(p, routes.Table[p].Term, key, now)
}

// pending returns the keys in the range from from to last that have an open write. With an error, nothing
// that was read of the other keys before now may be shown.
func (c *lockedCore) pending(routes *router.Routes, p partition.ID, from, last []byte, now health.Instant) (keys [][]byte, err error) {
	err = c.query(func(core *replica.Node) error {
		// The check needs a key without an open write. No key is empty, so the empty one is such a key.
		if err := core.CheckRead(p, routes.Table[p].Term, nil, now); err != nil {
			return err
		}
		keys = core.Pending(p, from, last)
		return nil
	})
	return keys, err
}

// awaitRead returns a waiter for the result of a key's open write.
func (c *lockedCore) awaitRead(caller rpc.Caller, routes *router.Routes, p partition.ID, key []byte) (w *inflightOp, err error) {
	now := c.clock()
	err = c.query(func(core *replica.Node) error {
		if w, err = c.inflight.admit(caller, p, len(key), false); err != nil {
			return err
		}
		if err := core.AwaitRead(w.ticket, p, routes.Table[p].Term, key, now); err != nil {
			return err
		}
		c.inflight.add(w, new(sync.WaitGroup))
		return nil
	})
	return w, err
}

// propose passes an operation to the core. If the core accepts it, propose returns a waiter for the answer.
// Without a waiter nothing took effect, and the outcome or the error is the answer.
func (c *lockedCore) propose(caller rpc.Caller, p partition.ID, op *partition.Op, seen replica.Seen) (*inflightOp, partition.Outcome, error) {
	var now health.Instant // zero: the time of the last tick, enough if the outcome needs no lease
	if op.NeedsRecord() || op.TTL != 0 {
		now = c.clock()
	}
	wall := c.wallStamp()
	c.mu.Lock()
	defer c.mu.Unlock()
	w, out, err := c.proposeLocked(caller, p, op, seen, now, wall, new(sync.WaitGroup))
	c.dispatchLocked()
	return w, out, err
}

// wallStamp returns the time of day in microseconds since 1970.
func (c *lockedCore) wallStamp() partition.Stamp {
	return partition.Stamp(c.cfg.TrustedWallClock().UnixMicro())
}

// proposeLocked is propose without dispatchLocked, which the caller must call. answered counts the operations
// that still wait for an answer.
func (c *lockedCore) proposeLocked(
	caller rpc.Caller, p partition.ID, op *partition.Op, seen replica.Seen, now health.Instant, wall partition.Stamp, done *sync.WaitGroup,
) (*inflightOp, partition.Outcome, error) {
	if c.stopErr != nil {
		return nil, partition.Outcome{}, c.stopErr
	}
	w, err := c.inflight.admit(caller, p, len(op.Key)+len(op.Value)+len(seen.Record.Value), true)
	if err != nil {
		return nil, partition.Outcome{}, err
	}
	c.checkClockStallLocked()
	accepted, out, err := c.node.Propose(w.ticket, op, seen, now, wall)
	if !accepted {
		return nil, out, err
	}
	c.inflight.add(w, done)
	return w, out, err
}
