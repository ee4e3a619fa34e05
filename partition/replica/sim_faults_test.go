package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// faults holds the fault probabilities of one simulation run.
type faults struct {
	drop, duplicate, slow float64 // a message is dropped, duplicated or delayed
	late                  float64 // an Ack is delivered again, seconds later
	lost                  float64 // a Raft proposal is lost
	stall                 float64 // a store batch stalls
	disturb               time.Duration
}

// disturb injects one fault and schedules the next.
func (w *simulation) disturb() {
	if w.faultsOff {
		return
	}

	if w.rng.IntN(4) == 0 {
		w.pauseClients()
	}
	w.after(time.Duration(float64(w.faulty.disturb)*(0.3+w.rng.ExpFloat64())), w.disturb)

	n := w.nodes[w.rng.IntN(len(w.nodes))]
	switch w.rng.IntN(23) {
	case 21, 22:
		grayFailure := grayFailures[w.rng.IntN(len(grayFailures))]
		w.logf("node %d is sick: %s", n.id, grayFailure.name)
		grayFailure.injectEvery(n, time.Duration(1500+w.rng.IntN(2000))*time.Millisecond, func() bool { return w.faultsOff })
	case 19, 20:
		w.raft.markDown(n)
	case 18:
		w.blackholePath(n)
	case 16, 17:
		d := time.Duration(w.rng.IntN(5000)) * time.Millisecond
		n.lag = time.Duration(50+w.rng.IntN(1500)) * time.Millisecond
		w.logf("the disk of node %d takes %v longer for %v", n.id, n.lag, d)
		w.after(d, func() { n.lag = 0 })
	case 15:
		w.raft.closeTimestamp(partition.Timestamp(time.Duration(n.clock()) / time.Microsecond))
	case 14:
		w.fillDisk(n)
	case 13:
		w.corruptRunning(n)
	case 10, 11:
		w.isolate(n, time.Duration(1500+w.rng.IntN(2500))*time.Millisecond)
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
		w.raft.haltedUntil = w.now + time.Duration(w.rng.IntN(2500))*time.Millisecond
	case 7:
		w.raft.moveTargets(w)
	case 8:
		w.raft.toggleImport()
	case 9:
		if n.core != nil {
			peer := w.nodes[w.rng.IntN(len(w.nodes))].id
			n.input(func(now health.Instant) { n.core.ReportMessageLoss(peer, now) })
		}
	}
}

// grayFailure is a persistent or recurring fault that makes a node slow.
type grayFailure struct {
	name   string
	cause  health.Reason
	period time.Duration // typical time between occurrences
	inject func(n *simNode, period time.Duration)
}

var grayFailures = []grayFailure{
	{"freezes", health.Pauses, 3 * time.Second, func(n *simNode, _ time.Duration) { n.pause(800*time.Millisecond, false) }},
	{"throttled", health.Pauses, 340 * time.Millisecond, func(n *simNode, period time.Duration) { n.pause(period*9/10, false) }},
	{"slow fsyncs", health.SlowDisk, time.Second, func(n *simNode, period time.Duration) {
		n.lag = 90 * time.Millisecond
		n.w.after(period, func() { n.lag = 0 })
	}},
	{"disk stalls", health.SlowDisk, 3 * time.Second, func(n *simNode, _ time.Duration) { n.hungUntil = n.w.now + 800*time.Millisecond }},
	{"disk hangs", health.SlowDisk, 5 * time.Second, func(n *simNode, _ time.Duration) {
		n.hungUntil = n.w.now + 2500*time.Millisecond
		n.raftCutUntil = max(n.raftCutUntil, n.hungUntil)
	}},
	{"slow network", health.SlowNetwork, time.Second, func(n *simNode, period time.Duration) {
		n.distance = 50 * time.Millisecond
		n.w.after(period, func() { n.distance = 0 })
	}},
	{"link flaps", health.SlowNetwork, 6 * time.Second, func(n *simNode, _ time.Duration) {
		n.w.isolate(n, 2*time.Second)
		n.raftCutUntil = max(n.raftCutUntil, n.w.now+2*time.Second)
	}},
}

// injectEvery injects the fault into a node once per period, until hasEnded returns true.
func (s grayFailure) injectEvery(n *simNode, period time.Duration, hasEnded func() bool) {
	if !hasEnded() {
		s.inject(n, period)
		n.w.after(period, func() { s.injectEvery(n, period, hasEnded) })
	}
}

// fillDisk makes a node's disk nearly full for a while.
func (w *simulation) fillDisk(n *simNode) {
	if n.core == nil {
		return
	}
	d, runID := time.Duration(w.rng.IntN(5000))*time.Millisecond, n.runID
	w.logf("node %d is full for %v", n.id, d)
	n.input(func(now health.Instant) { n.core.SetFull(true, now) })
	w.after(d, func() {
		if n.runID == runID {
			n.input(func(now health.Instant) { n.core.SetFull(false, now) })
		}
	})
}

// pauseClients stops new operations for a while, so that later writes cannot mask work that the protocol left
// unfinished.
func (w *simulation) pauseClients() {
	w.clientsPausedUntil = w.now + time.Duration(w.rng.IntN(3000))*time.Millisecond
}

// isolate cuts a node off from all others for d. Raft traffic is not affected.
func (w *simulation) isolate(n *simNode, d time.Duration) {
	w.logf("node %d isolated for %v", n.id, d)
	for _, m := range w.nodes {
		for _, pair := range [][2]partition.NodeID{{n.id, m.id}, {m.id, n.id}} {
			w.cuts[pair] = true
			w.after(d, func() { delete(w.cuts, pair) })
		}
	}
}

// blackholePath drops large messages for a while, either to a node, from it, or both.
func (w *simulation) blackholePath(n *simNode) {
	d, which := time.Duration(w.rng.IntN(6000))*time.Millisecond, w.rng.IntN(3)
	w.logf("large messages of node %d are lost for %v, case %d", n.id, d, which)
	for _, m := range w.nodes {
		to, from := [2]partition.NodeID{m.id, n.id}, [2]partition.NodeID{n.id, m.id}
		w.blackholed[to], w.blackholed[from] = which != 1, which != 0
		w.after(d, func() {
			delete(w.blackholed, to)
			delete(w.blackholed, from)
		})
	}
}

// corruptReplica corrupts a node's replica of a partition. It does nothing and returns false if that could lose data,
// for example if another in-sync replica is corrupt, or a pending proposal could make this replica the last.
func (w *simulation) corruptReplica(n *simNode, id partition.ID) bool {
	d := n.disk[id]
	row := &w.raft.latest().Rows[id]
	if w.restore.node != nil || d == nil || d.corrupt || !slices.ContainsFunc(row.InSync, func(o partition.NodeID) bool { return o != n.id }) {
		return false
	}
	for _, other := range row.InSync {
		if o := w.node(other).disk[id]; other != n.id && (o == nil || o.corrupt) {
			return false
		}
	}
	if n.core != nil {
		c := n.core.replica(id)
		if !n.core.up || c == nil || c.log.Missing != nil || c.takingOver || c.primary != nil && c.primary.proposed != nil {
			return false
		}
	}
	w.logf("node %d finds its replica of partition %d damaged", n.id, id)
	d.corrupt = true
	clear(d.data)
	return true
}

// corruptAtStart may corrupt a replica of a node that is about to start. The node detects the corruption at startup.
func (w *simulation) corruptAtStart(n *simNode) {
	if !w.faultsOff && n.inc > 1 && w.rng.IntN(4) == 0 {
		w.corruptReplica(n, partition.ID(w.rng.IntN(simPartitions)))
	}
	for _, d := range n.disk {
		if d.corrupt {
			d.missing = &partition.Missing{Everything: true}
		}
	}
}

// corruptRunning corrupts a replica of a running node, and reports the corruption to its Node.
func (w *simulation) corruptRunning(n *simNode) {
	if id := partition.ID(w.rng.IntN(simPartitions)); n.core != nil && w.corruptReplica(n, id) {
		w.oracle.corrupt++
		n.input(func(now health.Instant) { n.core.ReportCorruption(id) })
	}
}
