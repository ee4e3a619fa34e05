package fsm

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// unreachableTimeout is how long a leader's calls may fail before it hands the leadership over.
const unreachableTimeout = 3 * time.Second

// checkReachable hands the leadership over if calls between this node and most voters fail, although Raft's own
// streams work. Proposals travel by calls. So no other node could change the map, and none could take over from
// this one. It runs until Close.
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
		for _, id := range r.successors() { // a voter that answers is cut off with this node
			if slices.Contains(unreachable, id) && r.raft.HandOver(serverID(id)) {
				r.log.Warn("only Raft's own connections reach most voters: handing the leadership over", "to", id)
				break
			}
		}
	}
}

// unreachableVoters returns the voters that answer no call, if this node leads and the rest are no quorum.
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
		} else if responses++; 2*responses > voters {
			return nil
		}
	}
	return unreachable
}
