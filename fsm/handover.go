package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// ErrNoSuccessor means that no other live voter could lead.
var ErrNoSuccessor = errors.New("no other voter to hand the leadership to")

// handOver transfers the leadership, trying each voter in turn. It returns nil once this node is no longer the leader.
func (r *Raft) handOver(ctx context.Context) error {
	for last := time.Now(); ; {
		for _, id := range r.successors() {
			leaderChanged := r.leaderChanged.Next()
			if !r.isLeader() {
				return nil
			}

			if !r.raft.HandOver(serverID(id)) {
				continue // the voter has not replied since the last handover attempt
			}
			if err := r.awaitLeaderChange(ctx, leaderChanged, handOverTimeout); err != nil {
				return err
			}
			last = time.Now()
		}

		leaderChanged := r.leaderChanged.Next()
		switch {
		case !r.isLeader():
			return nil
		case time.Since(last) > handOverTimeout:
			return ErrNoSuccessor
		}
		if err := r.awaitLeaderChange(ctx, leaderChanged, handOverPollInterval); err != nil {
			return err
		}
	}
}

// StepAside makes one attempt to transfer the leadership from this slow node to a healthy voter. It does nothing if
// this node is not the leader. A slow leader delays every failover, and nodes that it cannot reach receive no map
// updates. The argument lists all slow nodes, including this one.
func (r *Raft) StepAside(slow map[partition.NodeID]health.Reason) {
	if !r.isLeader() {
		return
	}

	successors := r.successors()
	voters, _, _ := r.countVoters()
	if slow[r.cfg.Self] == health.SlowDisk && len(successors) <= voters/2 {
		return // the quorum needs this node, so any leader would wait for its disk
	}

	for _, id := range successors {
		switch {
		case slow[id] != health.OK:
		case slow[r.cfg.Self] == health.DiskStuck, slow[r.cfg.Self] == health.SlowDisk: // a handover would wait for the disk
			if r.raft.Abdicate(serverID(id)) == nil {
				return
			}
		case r.raft.HandOver(serverID(id)):
			return
		}
	}
}

// successors returns the voters that have replied recently and are neither leaving nor stopping, longest log first.
func (r *Raft) successors() []partition.NodeID {
	m := r.Map()
	if m == nil {
		return nil
	}

	var ids []partition.NodeID
	lastLogs := make(map[partition.NodeID]uint64)
	for _, s := range r.servers() {
		at, lastLog := r.lastReply(s.id)
		p, ok := m.Peer(s.id)
		if ok && s.voter && s.id != r.cfg.Self && time.Since(at) <= health.DownTimeout &&
			p.State != partition.Leaving && !r.stopping.has(p) {
			ids = append(ids, s.id)
			lastLogs[s.id] = lastLog
		}
	}

	slices.SortStableFunc(ids, func(a, b partition.NodeID) int { return cmp.Compare(lastLogs[b], lastLogs[a]) })
	return ids
}

// stopping holds the incarnations of the nodes that have announced their stop. It is not replicated: only the leader
// that got the announcement has it. If the leader changes, the worst effect is that a stopping node keeps its vote.
type stopping struct {
	mu    sync.Mutex
	nodes map[partition.NodeID]partition.Incarnation
}

func (s *stopping) add(id partition.NodeID, inc partition.Incarnation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[id] = max(s.nodes[id], inc)
}

func (s *stopping) has(p partition.Peer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	inc, ok := s.nodes[p.ID]
	return ok && inc >= p.Incarnation
}

// Withdraw prepares Raft for this node's stop. The node hands over the leadership, and is not promoted again. If it is
// one of two voters, it also gives up its vote, so that the other can continue alone. It stays a peer. On a standalone
// node Withdraw does nothing. ErrNoSuccessor means that no other voter is alive.
func (r *Raft) Withdraw(ctx context.Context) error {
	r.stopping.add(r.cfg.Self, r.cfg.Incarnation)
	// Set once the leader has accepted the stop announcement. A non-voter then waits one more tick, so that a promotion
	// already in progress becomes visible.
	leaderKnows := false
	for {
		voters, isVoter, hasOthers := r.countVoters()
		if !hasOthers || (!isVoter && leaderKnows) {
			return nil
		}

		leaderChanged := r.leaderChanged.Next()
		interval := handOverPollInterval
		if r.isLeader() {
			if err := r.handOver(ctx); err != nil {
				return err
			}
		} else if leader, ok := r.Leader(); ok {
			resp, err := r.call(ctx, leader, request{Stop: r.cfg.Incarnation})
			leaderKnows = err == nil && resp.Accepted
			switch {
			case leaderKnows && isVoter && voters != 2:
				return nil
			case leaderKnows && !isVoter:
				interval = leaderTickInterval
			}
		} else if !isVoter || voters != 2 {
			return nil
		}

		if err := r.awaitLeaderChange(ctx, leaderChanged, interval); err != nil {
			return err
		}
	}
}
