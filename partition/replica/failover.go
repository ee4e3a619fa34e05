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

// maybeTakeOver proposes this node as primary if its promise to the present one has run out and it is its
// turn. A learner cannot take over, but supports the followers.
func (r *localReplica) maybeTakeOver() {
	n := r.node
	old := n.peer(r.row.Primary)
	due := r.earliestTakeover(old)
	if r.steppedDownTerm == r.row.Term {
		due = 0
	}
	if n.now < due {
		r.blockedSince = 0
	} else if !r.inSync() {
		r.suspectPrimary()
	}
	if n.stopping || r.isUnusable() || !r.inSync() {
		return
	}
	// By then this node must know which others have failed together with the primary.
	if n.now >= due.Add(-n.cfg.SuspectTimeout-n.cfg.HeartbeatInterval/2) {
		r.heartbeatFollowers()
		n.busyAt = n.now // to take over in time
	}
	if r.takingOver || n.now < due || n.now < due.Add(time.Duration(r.takeoverRank())*n.cfg.TakeoverStagger) || !r.isTakeoverAllowed() {
		return
	}
	r.takingOver = true
	old.openTakeovers++
	n.proposals.add(&proposal{
		change: partition.Change{
			Partition: r.id, Epoch: r.row.Epoch, Primary: n.cfg.Self, InSync: without(r.row.InSync, old.id),
		},
		replica: r, oldPrimary: old, urgent: true, madeAt: n.now,
		drops: []DroppedReplica{{Peer: old.id, WasPrimary: true, Reason: r.takeoverReason(old)}},
	})
}

// takeoverReason returns why this follower takes over from its primary.
func (r *localReplica) takeoverReason(old *peer) health.Reason {
	if r.steppedDownTerm == r.row.Term {
		return health.SteppedDown
	}
	return old.health.TakeoverReason(r.node.now)
}

// earliestTakeover returns the time until which a promise keeps this node from taking over from the copy's
// primary. In a new term the primary has the time of one promise to ask for it.
func (r *localReplica) earliestTakeover(old *peer) health.Instant {
	n := r.node
	until := old.noTakeoverUntil
	if old.grantedVersion < partition.Version(r.row.Term) {
		until = r.termSeenAt.Add(n.cfg.TakeoverDelay)
	}
	until = max(until, n.startedAt.Add(n.cfg.TakeoverDelay))
	if Failpoint(takeOverEarly) {
		until = until.Add(-n.cfg.TakeoverDelay / 2)
	}
	return until
}

// heartbeatFollowers sends beacons to the other backups. If one has failed together with the primary, neither the
// take-over nor the time after it waits for that backup.
func (r *localReplica) heartbeatFollowers() {
	n := r.node
	for _, id := range r.row.InSync {
		if id == n.cfg.Self || id == r.row.Primary {
			continue
		}
		if p := n.peer(id); n.now.Sub(p.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval {
			p.sendHeartbeat()
		}
	}
}

// takeoverRank returns how many copies may take over before this one. The copies of the target come first, in the
// order of succession, then the others by ID. Lost copies do not count, and a node that is full, slow or down comes last.
func (r *localReplica) takeoverRank() int {
	n := r.node
	rank := 0
	if n.full || n.health.IsSlow() || n.m.IsSilent(n.cfg.Self) {
		rank = len(r.row.InSync)
	}
	for _, id := range slices.Concat(r.candidates(), without(r.row.InSync, r.row.Target...)) {
		if id == n.cfg.Self {
			break
		}
		if id != r.row.Primary && slices.Contains(r.row.InSync, id) && !n.peer(id).health.IsSuspect(n.now) {
			rank++
		}
	}
	return rank
}

// without returns a new list of ids without the given ones.
func without(ids []partition.NodeID, gone ...partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id partition.NodeID) bool { return slices.Contains(gone, id) })
}
