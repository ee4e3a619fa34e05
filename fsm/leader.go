package fsm

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

const (
	// leaderTickInterval is how often runLeader runs its checks when no event wakes it.
	leaderTickInterval = 250 * time.Millisecond
	// recheckInterval is how soon the leader checks again after changing the configuration or the map.
	recheckInterval = 10 * time.Millisecond
	// If two checks are more than pauseThreshold apart, this process must have been paused.
	pauseThreshold = leaderTickInterval + time.Second
	// stepTimeout limits a proposal of the leader, or a configuration change that waits for an earlier one.
	stepTimeout = 2 * time.Second
	// handOverTimeout limits both the search for a successor, and the wait for each successor to become leader.
	handOverTimeout = 2 * electionTimeout
	// handOverPollInterval is how often a node that hands over or withdraws checks its progress.
	handOverPollInterval = 50 * time.Millisecond
)

// runLeader is the leader's control loop. It keeps Raft's configuration consistent with the map, and records the peers'
// health in the map. It idles while this node is not the leader, and runs until Close or fencing.
func (r *Raft) runLeader() {
	started := time.Now()
	monotonic := func(t time.Time) health.Instant { return health.Instant(t.Sub(started)) }
	pauses := health.PauseDetector{Threshold: pauseThreshold}
	sleepStart := started
	var last partition.NodeID     // the last leader other than this node; 0: none, the cluster may be starting
	var detector *failureDetector // nil while this node does not lead
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		changed := r.machine.mapChanged.Next()
		leaderChanged := r.leaderChanged.Next()
		var due <-chan time.Time
		if now := time.Now(); !r.isLeader() {
			detector = nil
			if leader, ok := r.Leader(); ok && leader != r.cfg.Self {
				last = leader
			}
		} else {
			if detector == nil || pauses.Observe(monotonic(sleepStart), monotonic(now)) {
				detector = r.newFailureDetector(last, started, now)
			}

			interval := leaderTickInterval
			if m := r.Map(); m != nil && (r.reconcileVoters(m, detector) || r.reportHealth(m, detector)) {
				interval = recheckInterval
			}
			timer.Reset(interval)
			due = timer.C
		}

		sleepStart = time.Now()
		select {
		case <-due:
		case <-changed:
		case <-leaderChanged:
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *Raft) lastReply(id partition.NodeID) (at time.Time, lastLog uint64) {
	return r.raft.LastReply(serverID(id))
}

// reconcileVoters takes one step towards the Raft configuration that the map requires, and reports whether it has
// taken one. It does not wait for Raft's futures, because some never complete when Raft shuts down. Instead, the next call
// sees the result in the configuration.
func (r *Raft) reconcileVoters(m *partition.Map, detector *failureDetector) bool {
	now := time.Now()
	peer := func(id partition.NodeID) partition.Peer {
		p, _ := m.Peer(id)
		p.ID = id // a server that is no longer a peer is watched too
		return p
	}

	g := group{
		self:    r.cfg.Self,
		servers: r.servers(),
		peers:   m.Peers,
		live:    func(id partition.NodeID) bool { return detector.live(peer(id), now) },
		// Use a shorter limit than health.DownTimeout. If voters that have just died counted as live, a live voter
		// could be demoted, and the quorum would be lost permanently.
		repliedRecently: func(id partition.NodeID) bool { return detector.contact(peer(id), now).HeardWithin(leaderLeaseTimeout) },
		ready: func(id partition.NodeID) bool {
			return detector.ready(peer(id), r.raft.LastIndex(), now) && !mayBackOut(m, peer(id))
		},
		stopping: func(id partition.NodeID) bool { return r.stopping.has(peer(id)) },
	}

	// Change nothing unless a quorum has replied recently. The leader's lease does not prove that the quorum works,
	// because voters with hung disks still respond to heartbeats. If those voters were dead, the leader could not
	// demote them either.
	if !g.keepsQuorum(step{}) {
		return false
	}

	s := g.nextStep()
	id := serverID(s.id)
	switch s.kind {
	case stepNone:
		return false
	case stepAdd:
		r.raft.AddNonvoter(id, raft.ServerAddress(id), 0, stepTimeout)
	case stepPromote:
		r.raft.AddVoter(id, raft.ServerAddress(id), 0, stepTimeout)
	case stepDemote:
		r.raft.DemoteVoter(id, 0, stepTimeout)
	case stepRemove:
		r.raft.RemoveServer(id, 0, stepTimeout)
	case stepHandOver:
		ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
		defer cancel()
		if err := r.handOver(ctx); err != nil {
			r.log.Warn("cannot hand over the Raft leadership", "error", err)
			return !errors.Is(err, ErrNoSuccessor) // the successors may be dead, and only this node can mark them down
		}
	}
	return true
}

// mayBackOut reports whether p is a joiner that may still be comparing its keys with the cluster's. If it loses contact
// meanwhile, it abandons its node ID. As one of two voters, it would take the quorum with it for good.
func mayBackOut(m *partition.Map, p partition.Peer) bool {
	return p.BringsKeys && !holdsInSync(m, p.ID)
}

// announceCommits sends each new commit index to the followers immediately. It runs until Close or fencing.
func (r *Raft) announceCommits() {
	for {
		applied := r.machine.applied.Next()
		r.raft.AnnounceCommit()

		select {
		case <-applied:
		case <-r.ctx.Done():
			return
		}
	}
}
