package fsm

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// unreachableAfter is how long a leader's calls may fail before it hands the leadership over.
const unreachableAfter = 3 * time.Second

// checkReachable hands the leadership over if calls between this node and most voters fail, although Raft's own
// streams work. Proposals travel by calls. So no other node could change the map, and none could take over from
// this one. It runs until Close.
func (r *Raft) checkReachable() {
	for reached := time.Now(); r.wait(r.ctx, nil, callTimeout) == nil; {
		majority := r.unreachedMajority()
		if majority == nil {
			reached = time.Now()
		}
		if time.Since(reached) <= unreachableAfter {
			continue
		}
		reached = time.Now()
		for _, id := range r.successors() { // a voter that answers is cut off with this node
			if slices.Contains(majority, id) && r.raft.HandOver(serverID(id)) {
				r.log.Warn("only Raft's own connections reach most voters: handing the leadership over", "to", id)
				break
			}
		}
	}
}

// unreachedMajority returns the voters that answer no call, if this node leads and the rest are no quorum.
func (r *Raft) unreachedMajority() (unreached []partition.NodeID) {
	if !r.isLeader() {
		return nil
	}
	voters, _, _ := r.votes()
	answers := 0
	for _, s := range r.servers() {
		if !s.voter {
			continue
		}
		if _, err := r.Ask(r.ctx, s.id, s.id); err != nil {
			unreached = append(unreached, s.id)
		} else if answers++; 2*answers > voters {
			return nil
		}
	}
	return unreached
}
