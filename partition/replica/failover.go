package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// Failover
//
// When a primary's heartbeats stop, a follower proposes a map in which it is primary itself and the old primary is not
// in sync. It may do so once its takeover delay has run out. By then the old primary's lease from this follower has
// expired, so it serves no reads. It cannot commit a write without this follower either. Example, in seconds since
// the last heartbeat arrived:
//
//	0.475  one or two heartbeats are missing: the follower sends heartbeats to the others, to see which are gone
//	1.6    the takeover delay is over: the first follower (takeoverRank) proposes itself, the second 0.2 s later
//	1.61   the map has changed; the new primary recovers (recovery.go) and serves
//
// Of two proposals only one wins, since each is a compare-and-swap on the epoch. A follower that would be left alone
// needs a second opinion (failure_domains.go).

// maybeTakeOver proposes this node as primary once the takeover delay has run out and its turn has come. A learner
// cannot take over, but gives the followers a second opinion.
func (r *localReplica) maybeTakeOver() {
	n := r.node
	old := n.peer(r.row.Primary)
	due := r.earliestTakeover(old)
	if r.steppedDownTerm == r.row.Term {
		due = 0 // a primary that has stepped down needs no takeover delay
	}

	if n.now < due {
		r.blockedSince = 0
	} else if !r.inSync() {
		r.suspectPrimary()
	}
	if n.stopping || n.isStuck || r.isUnusable() || !r.inSync() {
		return
	}

	// Start early enough to know by then which followers have failed together with the primary.
	if n.now >= due.Add(-n.cfg.SuspectTimeout-n.cfg.HeartbeatInterval/2) {
		r.heartbeatFollowers()
		n.busyAt = n.now // tick at the full rate, to take over in time
	}

	if r.takingOver || n.now < due {
		return
	}
	turn := due.Add(time.Duration(r.takeoverRank()) * n.cfg.TakeoverStagger)
	if n.now < turn || !r.isTakeoverAllowed() {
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

// earliestTakeover returns when the takeover delay for the replica's primary runs out. It counts from the last lease
// grant, or from when this node saw the term if it has granted none in it. It also counts from this node's start,
// because its previous incarnation may have granted a lease.
func (r *localReplica) earliestTakeover(old *peer) health.Instant {
	n := r.node
	until := old.noTakeoverUntil
	if old.grantedVersion < partition.Version(r.row.Term) {
		until = r.termSeenAt.Add(n.cfg.TakeoverDelay)
	}
	until = max(until, n.startedAt.Add(n.cfg.TakeoverDelay))
	if failpoint.On(failpoint.TakeOverEarly) {
		until = until.Add(-n.cfg.TakeoverDelay / 2)
	}
	return until
}

// heartbeatFollowers sends heartbeats to the other followers. If one has failed together with the primary, neither the
// takeover nor the recovery then waits for it.
func (r *localReplica) heartbeatFollowers() {
	n := r.node
	for _, id := range r.row.InSync {
		if id == n.cfg.Self || id == r.row.Primary {
			continue
		}
		p := n.peer(id)
		if n.now.Sub(p.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval {
			p.sendHeartbeat()
		}
	}
}

// takeoverRank returns how many followers get to take over before this one. Those in the target come first, in the
// order of succession, then the others by ID. Suspect ones do not count. This node goes last if it is full or unfit,
// or if the map shows it as down.
func (r *localReplica) takeoverRank() int {
	n := r.node
	rank := 0
	if n.full || n.health.Fitness() != health.Fit || n.m.IsSilent(n.cfg.Self) {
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

// without returns a new slice with the ids that are not in gone.
func without(ids []partition.NodeID, gone ...partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id partition.NodeID) bool { return slices.Contains(gone, id) })
}
