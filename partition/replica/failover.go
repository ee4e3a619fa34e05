package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Take-over
//
// When a primary is silent, a backup proposes a map in which it is primary itself and the old primary is not
// in sync. It may do so when its promise has run out. Then the old primary has no lease of this backup, so it
// answers no reads. It cannot commit a write without this backup either. Example, times in seconds since the
// last beacon arrived:
//
//	0.475  one or two beacons are missing: the backup sends beacons to the others, to see which are gone
//	1.6    the promise is over: the first copy of the target proposes itself, the second one 0.2 s later
//	1.61   the map is changed; the new primary asks where the others stand (progress.go) and serves
//
// If there are two proposals, one wins, since each names the epoch that it is based on. A follower that would
// be left alone needs a second opinion (spread.go).

// considerTakeOver proposes this node as primary if its promise to the present one has run out and it is its
// turn. A learner cannot take over, but supports the followers.
func (c *localCopy) considerTakeOver() {
	n := c.node
	old := n.peer(c.row.Primary)
	due := c.promisedUntil(old)
	if c.givenUp == c.row.Term {
		due = 0
	}
	if n.now < due {
		c.blockedSince = 0
	} else if !c.inSync() {
		c.suspectPrimary()
	}
	if n.stopping || c.isUnusable() || !c.inSync() {
		return
	}
	// By then this node must know which others have failed together with the primary.
	if n.now >= due.Add(-n.cfg.SuspectTimeout-n.cfg.HeartbeatInterval/2) {
		c.probeInSync()
		n.busy = n.now // to take over in time
	}
	if c.takingOver || n.now < due || n.now < due.Add(time.Duration(c.turn())*n.cfg.TakeoverStagger) || !c.mayTakeOver() {
		return
	}
	c.takingOver = true
	old.takingOver++
	n.changes.add(&proposal{
		change: partition.Change{
			Partition: c.id, Epoch: c.row.Epoch, Primary: n.cfg.Self, InSync: without(c.row.InSync, old.id),
		},
		copy: c, from: old, urgent: true, made: n.now,
		drops: []DroppedReplica{{Peer: old.id, WasPrimary: true, Reason: c.takeoverReason(old)}},
	})
}

// takeoverReason returns why this follower takes over from its primary.
func (c *localCopy) takeoverReason(old *peer) health.Reason {
	if c.givenUp == c.row.Term {
		return health.SteppedDown
	}
	return old.health.TakeoverReason(c.node.now)
}

// promisedUntil returns the time until which a promise keeps this node from taking over from the copy's
// primary. In a new term the primary has the time of one promise to ask for it.
func (c *localCopy) promisedUntil(old *peer) health.Instant {
	n := c.node
	until := old.promiseUntil
	if old.promiseVersion < partition.Version(c.row.Term) {
		until = c.termSeen.Add(n.cfg.TakeoverDelay)
	}
	until = max(until, n.started.Add(n.cfg.TakeoverDelay))
	if Failpoint(takeEarly) {
		until = until.Add(-n.cfg.TakeoverDelay / 2)
	}
	return until
}

// probeInSync sends beacons to the other backups. If one has failed together with the primary, neither the
// take-over nor the time after it waits for that backup.
func (c *localCopy) probeInSync() {
	n := c.node
	for _, id := range c.row.InSync {
		if id == n.cfg.Self || id == c.row.Primary {
			continue
		}
		if p := n.peer(id); n.now.Sub(p.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval {
			p.sendBeacon()
		}
	}
}

// turn returns how many copies may take over before this one. The copies of the target come first, in the
// order of succession, then the others by ID. Lost copies do not count, and a node that is full, slow or down comes last.
func (c *localCopy) turn() int {
	n := c.node
	turn := 0
	if n.full || n.health.IsSlow() || n.m.IsSilent(n.cfg.Self) {
		turn = len(c.row.InSync)
	}
	for _, id := range slices.Concat(c.candidates(), without(c.row.InSync, c.row.Target...)) {
		if id == n.cfg.Self {
			break
		}
		if id != c.row.Primary && slices.Contains(c.row.InSync, id) && !n.peer(id).health.IsSuspect(n.now) {
			turn++
		}
	}
	return turn
}

// deposed is the node that has last lost a partition by a take-over. If it gets the partition back and loses it
// again, it has a link that flaps, or that fails to one follower alone. Each round is a failover for the clients.
// So it waits before it leads again, twice as long each time, up to Config.SlowCooldown. A restart ends that.
type deposed struct {
	id    partition.NodeID
	inc   partition.Incarnation
	pause time.Duration // 0 the first time
	until health.Instant
}

func (d *deposed) note(n *Node, id partition.NodeID) {
	p, _ := n.m.Peer(id)
	if d.id == id && d.inc == p.Incarnation && n.now.Sub(d.until) < n.cfg.SlowCooldown {
		d.pause = min(2*max(d.pause, n.cfg.TakeoverDelay), n.cfg.SlowCooldown)
	} else {
		*d = deposed{id: id, inc: p.Incarnation}
	}
	d.until = n.now.Add(d.pause)
}

// waits reports whether the node must not get the partition back yet.
func (d *deposed) waits(n *Node, id partition.NodeID) bool {
	return d.id == id && n.now < d.until && n.m.IsUpIn(id, d.inc)
}

// without returns a new list of ids without the given ones.
func without(ids []partition.NodeID, gone ...partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id partition.NodeID) bool { return slices.Contains(gone, id) })
}

// Time that goes backwards
//
// A node may start from an old copy of its disk: a snapshot, or a restored backup. Then it lacks entries that
// it had acknowledged. If there is no other in-sync copy, it becomes primary and continues from the old
// state. Example:
//
//	node 1   7/100  9/101 9/102                 put back to 7/100, then primary in term 9
//	node 3   7/100  7/101 7/102 ... 7/300       in sync before, and returns later
//
// Without such a case, a primary that serves has all entries that were ever committed. So if node 3 knows
// that 7/299 was committed, and the primary's log lacks it, the disk of node 1 must have gone back. Node 3
// then keeps its copy unchanged, and writes all records after 7/100 to the partition again (JobRescue). It
// writes them as imports with their old versions, so that later writes stay. Only then does its copy follow
// the primary.
//
// A copy learns a moment late that its newest entries are committed. After a crash they look like entries
// that were never committed, and every crash of a primary may leave such entries. So these entries are also
// kept if another copy of this node has the proof. A copy waits for a moment to find out.

// rescues describes the copies of a node that have entries which the cluster has lost.
type rescues struct {
	proof   health.Instant // when a copy last had committed entries that the cluster lacks; 0: never
	running int            // jobs
}

// proofHolds is how long entries count as lost because another copy has the proof. Without this limit,
// entries of an ordinary failover weeks later would be written again, too.
const proofHolds = time.Minute

// mustStay reports whether the copy must stay unchanged for now, since it has entries that its primary lacks.
// It also starts their rescue, after which the copy may change. log is the log of the primary, which serves.
// Entries of the present term do not count, because they may have been written after log was sent.
func (c *localCopy) mustStay(log *partition.Position) bool {
	n := c.node
	if c.inSync() || c.isUnusable() || c.log.Last.Term == c.row.Term || !log.Lacks(c.log.Last) ||
		Failpoint(forgetCommitted) {
		return false
	}
	if c.log.Last.Term < partition.Term(c.row.RolledBackAt) {
		return false // an operator has given these entries up, and they would undo deletes since then
	}
	if c.rescued == c.log.Last {
		return n.rescues.running > 0 // all end together, so that the proof still exists after a crash
	}
	if committed, ok := c.log.IDAt(c.log.Commit); ok && log.Lacks(committed) {
		n.rescues.proof = n.now
	}
	if n.rescues.proof == 0 || n.now.Sub(n.rescues.proof) > proofHolds {
		return n.now.Sub(c.termSeen) < n.cfg.TakeoverDelay
	}
	if !c.rescuing {
		c.rescuing = true
		n.rescues.running++
		common, ok := c.log.Common(log)
		n.out.job(Job{Kind: JobRescue, Partition: c.id, Term: c.row.Term, After: common, Reset: !ok})
	}
	return true
}

// rescued notes that all lost records of a copy are in the partition again.
func (n *Node) rescued(id partition.ID) {
	n.rescues.running--
	if c := n.copy(id); c != nil && c.rescuing { // otherwise it was given up meanwhile
		c.rescuing, c.rescued = false, c.log.Last
	}
}
