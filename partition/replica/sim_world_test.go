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

// A world is a simulated cluster. Its network loses, doubles, delays and reorders messages. Its nodes crash,
// pause and have their own clocks. Its disks are slow and damage data. Its Raft loses, delays and repeats
// proposals. All of this comes from one random source, so the same seed gives the same history.
type world struct {
	rng    *rand.Rand
	seed   uint64
	now    time.Duration // true time
	events eventQueue
	seq    int

	nodes      []*simNode
	authority  *authority
	calm       bool // faults are over
	quiet      bool // clients begin no more operations
	quietUntil time.Duration
	broken     int // counts breakConnections: messages sent before are lost
	cuts       map[[2]partition.NodeID]bool
	held       map[[2]partition.NodeID]time.Duration // messages arrive only after that time
	narrow     map[[2]partition.NodeID]bool          // loses large messages, as with a wrong MTU
	released   map[partition.NodeID]bool             // nodes of the last release, which know nothing of slow nodes
	rate       int                                   // bytes that a connection carries in a second; 0: any number
	jammed     map[simLine]time.Duration             // a message was lost, and nothing more arrives before the connection breaks
	lines      map[simLine]time.Duration             // when the last message on it arrives
	faulty     faults
	restore    restore

	chunkTime     time.Duration // that a chunk waits before it is read, unless it is urgent
	mostCompacted int           // entries in the compacted part of a log, unless it is pinned
	windowBytes   int           // Config.WindowBytes

	truth    *truth
	clients  []*simClient
	nextOp   uint64
	overdue  int // operations without an answer in time
	trace    []string
	steps    int
	idle     bool          // the last event has changed nothing, so there is nothing to check
	lastLate time.Duration // when the last acknowledgement arrives that comes seconds late
}

// line is a connection between two nodes.
type simLine struct {
	from, to partition.NodeID
	lane     partition.Lane
}

// faults are the probabilities of one history.
type faults struct {
	drop, duplicate, slow float64 // a message
	late                  float64 // an acknowledgement, once more, seconds later
	lost                  float64 // a proposal
	stall                 float64 // a batch takes long
	disturb               time.Duration
}

type event struct {
	at  time.Duration
	seq int
	fn  func()
}

func (e *event) before(other *event) bool {
	return e.at < other.at || e.at == other.at && e.seq < other.seq
}

// eventQueue is a heap. With container/heap it would take a sixth of the time of a history.
type eventQueue []event

func (q *eventQueue) push(e event) {
	*q = append(*q, e)
	all, i := *q, len(*q)-1
	for ; i > 0 && e.before(&all[(i-1)/2]); i = (i - 1) / 2 {
		all[i] = all[(i-1)/2]
	}
	all[i] = e
}

// pop removes the next event.
func (q *eventQueue) pop() event {
	all, n := *q, len(*q)-1
	next, last, i := all[0], all[n], 0
	for child := 1; child < n; i, child = child, 2*child+1 {
		if child+1 < n && all[child+1].before(&all[child]) {
			child++
		}
		if !all[child].before(&last) {
			break
		}
		all[i] = all[child]
	}
	all[i], *q = last, all[:n]
	return next
}

const (
	simPartitions = 2
	simReplicas   = 3
	simKeys       = 3 // per partition

	simLarge = 250         // bytes of a message that a narrow path loses
	simBreak = time.Second // after which a jammed connection breaks
)

func newWorld(seed uint64) *world {
	rng := rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15))
	w := &world{
		rng: rng, seed: seed, cuts: map[[2]partition.NodeID]bool{}, narrow: map[[2]partition.NodeID]bool{},
		held:   map[[2]partition.NodeID]time.Duration{},
		jammed: map[simLine]time.Duration{}, lines: map[simLine]time.Duration{}, truth: newTruth(),
	}
	w.chunkTime = []time.Duration{0, 0, 0, 30 * time.Millisecond, 200 * time.Millisecond}[seed%5]
	w.mostCompacted = []int{20, 200, math.MaxInt}[seed/5%3]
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
	w.authority = newAuthority(rng, ids)
	w.authority.w = w
	for _, id := range ids {
		n := &simNode{w: w, id: id, disk: map[partition.ID]*diskCopy{}}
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
	w.after(0, w.authority.detectFailures)
	return w
}

func (w *world) after(d time.Duration, fn func()) {
	w.seq++
	w.events.push(event{at: w.now + d, seq: w.seq, fn: fn})
}

func (w *world) logf(format string, args ...any) {
	if !*simTrace {
		return
	}
	if len(w.trace) > 4000 {
		w.trace = w.trace[2000:]
	}
	w.trace = append(w.trace, fmt.Sprintf("%9.3fs ", w.now.Seconds())+fmt.Sprintf(format, args...))
}

// run plays the history: faults for a while, then calm until all is settled.
func (w *world) run(faultTime, calmTime time.Duration) error {
	if err := w.runUntil(faultTime); err != nil {
		return err
	}
	w.calm = true
	clear(w.cuts)
	clear(w.narrow)
	for _, n := range w.nodes {
		w.authority.setState(n.id, partition.Active)
		n.hearsNoMaps, n.lag, n.calledDown = false, 0, false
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
	// A cluster at rest shows nothing new, and would take most of the time of a history. So it may end early, unless
	// the map changes once more, as it does for a node that is found slow.
	end := faultTime + calmTime
	for w.now < end-3*simQuiet {
		before, version := w.now, w.authority.latest().Version
		if err := w.runUntil(w.now + time.Second); err != nil {
			return err
		}
		isWritten := slices.Min(w.truth.lastWrite[:]) > before
		if w.now < max(w.lastLate, faultTime+simQuiet) || !isWritten || !w.settled() || w.authority.latest().Version != version {
			continue
		}
		if err := w.runQuiet(); err != nil {
			return err
		}
		proposes := func(n *simNode) bool { return len(n.core.changes.underWay)+len(n.core.changes.waiting) > 0 }
		if w.authority.latest().Version == version && !slices.ContainsFunc(w.nodes, proposes) {
			return w.checkEnd()
		}
		w.quiet = false
		for _, c := range w.clients {
			if c.call == nil || c.call.over {
				c.next()
			}
		}
	}
	if err := w.runUntil(end - simQuiet); err != nil {
		return err
	}
	if err := w.runQuiet(); err != nil {
		return err
	}
	return w.checkEnd()
}

// runQuiet ends the clients' operations, loses what is on its way, and lets the nodes finish.
func (w *world) runQuiet() error {
	w.quiet = true
	w.breakConnections()
	return w.runUntil(w.now + simQuiet)
}

func (w *world) runUntil(t time.Duration) error {
	for len(w.events) > 0 && w.events[0].at <= t {
		e := w.events.pop()
		w.now = e.at
		w.idle = false
		w.step(e.fn)
		w.steps++
		if w.truth.err == nil && !w.restore.done && !w.idle {
			w.check()
		}
		if w.truth.err != nil {
			return w.truth.err
		}
	}
	w.now = t
	return nil
}

// step runs one event; a panic is a failure of the history.
func (w *world) step(fn func()) {
	defer func() {
		if r := recover(); r != nil {
			w.truth.fail("panic: %v\n%s", r, debug.Stack())
		}
	}()
	fn()
}

func (w *world) node(id partition.NodeID) *simNode {
	for _, n := range w.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

// disturb causes one fault, and the next one later.
func (w *world) disturb() {
	if w.calm {
		return
	}
	if w.rng.IntN(4) == 0 {
		w.pause()
	}
	w.after(time.Duration(float64(w.faulty.disturb)*(0.3+w.rng.ExpFloat64())), w.disturb)
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	switch w.rng.IntN(21) {
	case 19, 20:
		w.authority.callDown(n)
	case 18:
		w.narrowPath(n)
	case 16, 17:
		d := time.Duration(w.rng.IntN(5000)) * time.Millisecond
		n.lag = time.Duration(50+w.rng.IntN(1500)) * time.Millisecond
		w.logf("the disk of node %d takes %v longer for %v", n.id, n.lag, d)
		w.after(d, func() { n.lag = 0 })
	case 15:
		w.authority.closeStamp(partition.Stamp(time.Duration(n.clock()) / time.Microsecond))
	case 14:
		w.fill(n)
	case 13:
		w.damageRunning(n)
	case 10, 11:
		w.isolate(n)
	case 0, 1:
		n.crash()
	case 12:
		n.stop(time.Duration(w.rng.IntN(3000)) * time.Millisecond)
	case 2:
		n.pause(time.Duration(w.rng.IntN(3000))*time.Millisecond, w.rng.IntN(2) == 0)
	case 3, 4:
		m := w.nodes[w.rng.IntN(len(w.nodes))]
		pair := [2]partition.NodeID{n.id, m.id}
		w.logf("cut %v", pair)
		w.cuts[pair] = true
		oneWay := w.rng.IntN(2) == 0
		if !oneWay {
			w.cuts[[2]partition.NodeID{m.id, n.id}] = true
		}
		w.after(time.Duration(w.rng.IntN(4000))*time.Millisecond, func() {
			delete(w.cuts, pair)
			delete(w.cuts, [2]partition.NodeID{m.id, n.id})
		})
	case 5:
		d := time.Duration(w.rng.IntN(3000)) * time.Millisecond
		w.logf("node %d cut off from Raft for %v", n.id, d)
		n.raftCutUntil = w.now + d
	case 6:
		w.logf("raft halts")
		w.authority.haltedUntil = w.now + time.Duration(w.rng.IntN(2500))*time.Millisecond
	case 7:
		w.authority.moveTargets(w)
	case 8:
		w.authority.toggleImport()
	case 9:
		if n.core != nil {
			peer := w.nodes[w.rng.IntN(len(w.nodes))].id
			n.input(func(now health.Instant) { n.core.Lost(peer, now) })
		}
	}
}

// fill makes a node's disk nearly full for a while.
func (w *world) fill(n *simNode) {
	if n.core == nil {
		return
	}
	d, life := time.Duration(w.rng.IntN(5000))*time.Millisecond, n.life
	w.logf("node %d is full for %v", n.id, d)
	n.input(func(now health.Instant) { n.core.SetFull(true, now) })
	w.after(d, func() {
		if n.life == life {
			n.input(func(now health.Instant) { n.core.SetFull(false, now) })
		}
	})
}

// pause keeps clients from new operations for a while. If the protocol leaves something open then, the next
// write does not close it, and the test finds it.
func (w *world) pause() {
	w.quietUntil = w.now + time.Duration(w.rng.IntN(3000))*time.Millisecond
}

// breakConnections loses all messages that are on their way, and tells the nodes.
func (w *world) breakConnections() {
	w.broken++
	for _, n := range w.nodes {
		for _, m := range w.nodes {
			n.input(func(now health.Instant) { n.core.Lost(m.id, now) })
		}
	}
}

// isolate cuts a node off from all others for a while; Raft goes on everywhere.
func (w *world) isolate(n *simNode) {
	d := time.Duration(1500+w.rng.IntN(2500)) * time.Millisecond
	w.logf("node %d isolated for %v", n.id, d)
	for _, m := range w.nodes {
		for _, pair := range [][2]partition.NodeID{{n.id, m.id}, {m.id, n.id}} {
			w.cuts[pair] = true
			w.after(d, func() { delete(w.cuts, pair) })
		}
	}
}

// narrowPath makes large messages to a node get lost for a while, or the ones from it, or both.
func (w *world) narrowPath(n *simNode) {
	d, which := time.Duration(w.rng.IntN(6000))*time.Millisecond, w.rng.IntN(3)
	w.logf("large messages of node %d are lost for %v, case %d", n.id, d, which)
	for _, m := range w.nodes {
		to, from := [2]partition.NodeID{m.id, n.id}, [2]partition.NodeID{n.id, m.id}
		w.narrow[to], w.narrow[from] = which != 1, which != 0
		w.after(d, func() {
			delete(w.narrow, to)
			delete(w.narrow, from)
		})
	}
}

// jams reports whether a message is lost on a narrow path. What is sent after it on the same connection waits
// for it, and is lost when the connection breaks.
func (w *world) jams(from *simNode, line simLine, size int) bool {
	if w.now < w.jammed[line] {
		return true
	}
	if size < simLarge || !w.narrow[[2]partition.NodeID{line.from, line.to}] {
		return false
	}
	w.jammed[line] = w.now + simBreak
	life := from.life
	w.after(simBreak, func() {
		if from.life == life {
			from.whenAwake(func() { from.input(func(now health.Instant) { from.core.Lost(line.to, now) }) })
		}
	})
	return true
}

// transmit sends a message. One about several partitions is sometimes sent in pieces, so that faults hit them one by one.
func (w *world) transmit(from *simNode, out Outbound) {
	if w.calm || w.rng.IntN(3) > 0 {
		w.carry(from, out)
		return
	}
	for _, m := range pieces(out.Message) {
		w.carry(from, Outbound{out.To, out.Lane, m})
	}
}

// pieces takes a message about several partitions apart.
func pieces(m Message) (single []Message) {
	switch m := m.(type) {
	case *AppendBatch:
		for _, a := range m.Appends {
			single = append(single, &AppendBatch{[]Append{a}})
		}
	case *AckBatch:
		for _, a := range m.Acks {
			single = append(single, &AckBatch{[]Ack{a}})
		}
	default:
		single = append(single, m)
	}
	return single
}

// carry delivers a message later, or loses it.
func (w *world) carry(from *simNode, out Outbound) {
	to := w.node(out.To)
	inc, life, before := from.inc, to.life, w.broken
	wire := slices.Concat(EncodeMessage(out.Message)...)
	if w.cuts[[2]partition.NodeID{from.id, out.To}] || !w.calm && w.rng.Float64() < w.faulty.drop ||
		w.jams(from, simLine{from.id, out.To, out.Lane}, len(wire)) {
		return
	}
	delay := time.Duration(50+w.rng.IntN(3000)) * time.Microsecond
	if !w.calm && w.rng.Float64() < w.faulty.slow {
		delay += time.Duration(w.rng.IntN(2000)) * time.Millisecond
	}
	if w.calm { // a connection keeps order
		line := simLine{from.id, out.To, out.Lane}
		arrives := max(w.now+delay, w.lines[line]+1, w.held[[2]partition.NodeID{from.id, out.To}])
		if w.rate > 0 {
			arrives = max(w.now, w.lines[line]) + delay + time.Duration(len(wire))*time.Second/time.Duration(w.rate)
		}
		w.lines[line], delay = arrives, arrives-w.now
	}
	deliver := func() {
		if to.life != life || w.broken != before {
			return // a connection ends with the process, or by itself
		}
		m, err := DecodeMessage(slices.Clone(wire))
		if err != nil {
			w.truth.fail("message %T did not survive the wire: %v", out.Message, err)
			return
		}
		if w.released[from.id] || w.released[to.id] {
			switch m := m.(type) {
			case *Heartbeat:
				m.Slow, m.Late, m.Latency = false, false, 0
			case *LeaseGrant:
				m.Slow, m.Late, m.Latency = false, false, 0
			}
		}
		to.whenAwake(func() {
			to.input(func(now health.Instant) { to.core.Receive(from.id, inc, m, now) })
		})
	}
	w.after(delay, deliver)
	if _, ok := out.Message.(*AckBatch); ok && !w.calm && w.rng.Float64() < w.faulty.late {
		late := delay + time.Duration(w.rng.IntN(8000))*time.Millisecond
		w.lastLate = max(w.lastLate, w.now+late)
		w.after(late, deliver)
	}
	if !w.calm && w.rng.Float64() < w.faulty.duplicate {
		w.after(delay+time.Duration(w.rng.IntN(1500))*time.Millisecond, deliver)
	}
}
