package fsm

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// unreachableTimeout is how long a leader's RPCs may fail before it hands the leadership over.
const unreachableTimeout = 3 * time.Second

// checkReachable hands the leadership over if this node's RPCs reach no quorum, although Raft's own streams work.
// Proposals travel by RPC, so with such a leader no other node could change the map or take over the leader's
// partitions. It runs until Close or fencing.
func (r *Raft) checkReachable() {
	for reached := time.Now(); r.awaitLeaderChange(r.ctx, nil, callTimeout) == nil; {
		unreachable := r.unreachableVoters()
		if unreachable == nil {
			reached = time.Now()
		}
		if time.Since(reached) <= unreachableTimeout {
			continue
		}

		reached = time.Now()
		// Choose an unreachable voter, because a reachable voter is cut off together with this node.
		for _, id := range r.successors() {
			if slices.Contains(unreachable, id) && r.raft.HandOver(serverID(id)) {
				r.log.Warn("this Raft leader can reach a quorum only over its Raft connections, so it is handing the leadership over",
					"to", id)
				break
			}
		}
	}
}

// unreachableVoters returns the voters that do not respond to an RPC. It returns nil if a quorum responds, or if this
// node is not the leader.
func (r *Raft) unreachableVoters() (unreachable []partition.NodeID) {
	if !r.isLeader() {
		return nil
	}

	voters, _, _ := r.countVoters()
	responses := 0
	for _, s := range r.servers() {
		if !s.voter {
			continue
		}

		if _, err := r.Ask(r.ctx, s.id, s.id); err != nil {
			unreachable = append(unreachable, s.id)
			continue
		}
		responses++
		if 2*responses > voters {
			return nil
		}
	}
	return unreachable
}
