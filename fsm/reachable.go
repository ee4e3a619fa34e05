package fsm

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// unreachableTimeout is how long a leader's RPCs may fail before it hands the leadership over.
const unreachableTimeout = 3 * time.Second

// checkReachable hands the leadership over if this node's RPCs reach no quorum, although Raft's own streams work.
// Proposals travel by RPC, so no other node could change the map, or take over this one's partitions. It runs until
// Close.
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
		for _, id := range r.successors() { // a voter that does respond is cut off along with this node
			if slices.Contains(unreachable, id) && r.raft.HandOver(serverID(id)) {
				r.log.Warn("only Raft's own connections reach most voters: handing the leadership over", "to", id)
				break
			}
		}
	}
}

// unreachableVoters returns the voters that do not respond to an RPC, if this node leads and the rest are no quorum.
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
