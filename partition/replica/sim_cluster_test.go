package replica

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// simulation is a simulated cluster with random faults. The network loses, duplicates, delays and reorders messages.
// Nodes crash, pause and have their own clocks. Disks are slow and corrupt data. Raft loses, delays and repeats
// proposals. One run is called a history. All randomness comes from one source, so a seed always gives the same
// history.
type simulation struct {
	rng    *rand.Rand
	seed   uint64
	now    time.Duration // true time
	events eventQueue
	seq    int

	nodes              []*simNode
	raft               *simRaft
	faultsOff          bool // no more faults are injected
	clientsStopped     bool // clients begin no more operations
	clientsPausedUntil time.Duration
	broken             int // number of breakConnections calls, each of which drops messages in flight
	cuts               map[[2]partition.NodeID]bool
	held               map[[2]partition.NodeID]time.Duration // messages on a link are delayed until this time
	blackholed         map[[2]partition.NodeID]bool          // links that drop large messages, as with a wrong MTU
	oldRelease         map[partition.NodeID]bool             // nodes that act like a release without slow-node detection or one-round reads
	rate               int                                   // bytes per second of each connection; 0 is unlimited
	jammed             map[simConn]time.Duration             // a lost message blocks the connection until this time
	lastArrival        map[simConn]time.Duration             // arrival time of each connection's last message
	faulty             faults
	restore            restore
	skipped            time.Duration // how far skipTime has advanced the TTL clocks in total

	chunkTime    time.Duration // delay before a non-urgent chunk is read
	maxCompacted int           // limit on the entries in a log's compacted part, unless it is pinned
	windowBytes  int           // size limit of each primary's in-memory log tail
	slowCooldown time.Duration // extra time for which a relapsed node counts as slow; 0 selects a short default

	oracle   *oracle
	clients  []*simClient
	txns     *simTxns // nil in a history without transactions
	nextOp   uint64
	timedOut int // operations without a response in time
	trace    []string
	steps    int
	idle     bool          // the last event has changed nothing, so there is nothing to check
	lastLate time.Duration // arrival time of the last delayed duplicate Ack
}

const (
	simPartitions = 2
	simReplicas   = 3
	simKeys       = 3 // per partition

	simLarge = 250         // a blackholed path drops messages of at least this many bytes
	simBreak = time.Second // time until a blocked connection breaks

	maxMapDelay = 3 * time.Second
	// maxSlowTime is how long a node may still count as slow after its faults end, until its bad measurements have aged
	// out and its cooldown is over.
	maxSlowTime = 50 * time.Second
)

func newSimulation(seed uint64) *simulation {
	rng := rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15))
	w := &simulation{
		rng: rng, seed: seed, cuts: map[[2]partition.NodeID]bool{}, blackholed: map[[2]partition.NodeID]bool{},
		held:   map[[2]partition.NodeID]time.Duration{},
		jammed: map[simConn]time.Duration{}, lastArrival: map[simConn]time.Duration{}, oracle: newOracle(),
	}

	w.chunkTime = []time.Duration{0, 0, 0, 30 * time.Millisecond, 200 * time.Millisecond}[seed%5]
	w.maxCompacted = []int{20, 200, math.MaxInt}[seed/5%3]
	w.windowBytes = []int{600, 600, 30}[seed/15%3]
	if rng.Float64() < 0.8 {
		w.faulty = faults{
			drop: rng.Float64() * 0.1, duplicate: rng.Float64() * 0.1, slow: rng.Float64() * 0.2,
			late: rng.Float64() * 0.2,
			lost: rng.Float64() * 0.4, stall: rng.Float64() * 0.03,
		}
	}
	w.faulty.disturb = time.Duration(100+rng.IntN(1500)) * time.Millisecond

	count := 3 + rng.IntN(3)
	ids := make([]partition.NodeID, count)
	for i := range ids {
		ids[i] = partition.NodeID(i + 1)
	}
	w.raft = newSimRaft(rng, ids)
	w.raft.w = w

	for _, id := range ids {
		n := &simNode{w: w, id: id, disk: map[partition.ID]*diskReplica{}}
		n.offset = time.Duration(rng.IntN(3600)) * time.Second
		n.rate = 1 + (rng.Float64()-0.5)*0.04
		w.nodes = append(w.nodes, n)
	}
	if rng.IntN(5) == 0 {
		w.restore.plan(w)
	}

	for _, n := range w.nodes {
		n.start()
	}
	for i := range 2 + rng.IntN(3) {
		c := &simClient{w: w, id: i}
		w.clients = append(w.clients, c)
		w.after(time.Duration(rng.IntN(500))*time.Millisecond, c.next)
	}
	w.after(w.faulty.disturb, w.disturb)
	w.after(0, w.raft.detectFailures)
	return w
}

func (w *simulation) after(d time.Duration, fn func()) {
	w.seq++
	w.events.push(event{at: w.now + d, seq: w.seq, fn: fn})
}

func (w *simulation) logf(format string, args ...any) {
	if !*simTrace {
		return
	}
	if len(w.trace) > 4000 {
		w.trace = w.trace[2000:]
	}
	w.trace = append(w.trace, fmt.Sprintf("%9.3fs ", w.now.Seconds())+fmt.Sprintf(format, args...))
}

// run injects faults for faultTime, and then runs without faults until the cluster has settled.
func (w *simulation) run(faultTime, settleTime time.Duration) error {
	defer w.stopSessions()
	if err := w.runUntil(faultTime); err != nil {
		return err
	}

	w.faultsOff = true
	clear(w.cuts)
	clear(w.blackholed)
	for _, n := range w.nodes {
		w.raft.setState(n.id, partition.Active)
		n.receivesNoMaps, n.lag, n.markedDown = false, 0, false
		if n.core != nil && n.core.stopping {
			n.crash()
		}
		n.input(func(now health.Instant) { n.core.SetFull(false, now) })
		if n.core == nil && !n.dead {
			n.start()
		}
		n.pausedUntil = 0
		n.startClock()
	}

	// Simulating a settled cluster shows nothing new and would dominate the run time. End early once the map stops
	// changing. It can still change late, for example when a node is found to be slow.
	end := faultTime + settleTime + maxSerialChunks*w.chunkTime
	for w.now < end-3*simQuiet {
		before, version := w.now, w.raft.latest().Version
		if err := w.runUntil(w.now + time.Second); err != nil {
			return err
		}
		if w.now < faultTime+maxSlowTime && slices.ContainsFunc(w.nodes, (*simNode).isUnfit) {
			end += time.Second
		}

		isWritten := slices.Min(w.oracle.lastWrite[:]) > before
		if w.now < max(w.lastLate, faultTime+simQuiet) || !isWritten || !w.settled() || w.raft.latest().Version != version {
			continue
		}

		if err := w.runQuiet(); err != nil {
			return err
		}
		proposes := func(n *simNode) bool { return len(n.core.proposals.inflight)+len(n.core.proposals.queued) > 0 }
		if w.raft.latest().Version == version && !slices.ContainsFunc(w.nodes, proposes) {
			return w.checkEnd()
		}

		w.clientsStopped = false
		for _, c := range w.clients {
			if c.call == nil || c.call.done {
				c.next()
			}
		}
	}

	if err := w.runUntil(end - simQuiet); err != nil {
		return err
	}
	if slices.ContainsFunc(w.nodes, (*simNode).isUnfit) { // a node may be found slow several rounds after the last fault
		if err := w.runUntil(end + maxSlowTime); err != nil {
			return err
		}
	}

	if err := w.runQuiet(); err != nil {
		return err
	}
	return w.checkEnd()
}

// runQuiet stops the clients, loses the messages in flight, and lets the nodes finish.
func (w *simulation) runQuiet() error {
	if w.txns != nil && !w.txns.isOver {
		if err := w.txns.finish(); err != nil {
			return err
		}
	}
	w.clientsStopped = true
	w.breakConnections()
	return w.runUntil(w.now + simQuiet)
}

func (w *simulation) runUntil(t time.Duration) error {
	for len(w.events) > 0 && w.events[0].at <= t {
		e := w.events.pop()
		w.now = e.at
		w.idle = false
		w.step(e.fn)
		w.steps++
		if w.oracle.err == nil && !w.restore.done && !w.idle {
			w.check()
		}
		if w.oracle.err != nil {
			return w.oracle.err
		}
	}
	w.now = t
	return nil
}

// step runs one event. A panic fails the simulation run.
func (w *simulation) step(fn func()) {
	defer func() {
		if r := recover(); r != nil {
			w.oracle.fail("panic: %v\n%s", r, debug.Stack())
		}
	}()
	fn()
}

func (w *simulation) node(id partition.NodeID) *simNode {
	for _, n := range w.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}
