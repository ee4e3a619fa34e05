package fsm

import (
	"strings"
	"time"

	"pipelinedht/partition"
)

// Status is what /dht/raft shows.
type Status struct {
	State        string             `json:"state"` // follower, candidate, leader or shutdown
	Term         uint64             `json:"term"`
	Leader       *partition.NodeID  `json:"leader"` // null if none is known
	Voters       []partition.NodeID `json:"voters"`
	Nonvoters    []partition.NodeID `json:"nonvoters"`
	LastIndex    uint64             `json:"last_index"`
	CommitIndex  uint64             `json:"commit_index"`
	AppliedIndex uint64             `json:"applied_index"`
	// LastContact is the time since the last contact with the leader, in milliseconds; 0 on the leader, null if never.
	LastContact *int64 `json:"last_contact_ms"`
}

// Status returns the state of this node's Raft.
func (r *Raft) Status() Status {
	s := Status{
		State:        strings.ToLower(r.raft.State().String()),
		Term:         r.raft.CurrentTerm(),
		Voters:       []partition.NodeID{},
		Nonvoters:    []partition.NodeID{},
		LastIndex:    r.raft.LastIndex(),
		CommitIndex:  r.raft.CommitIndex(),
		AppliedIndex: r.raft.AppliedIndex(),
	}
	if leader, ok := r.Leader(); ok {
		s.Leader = &leader
	}

	for _, server := range r.servers() {
		if server.voter {
			s.Voters = append(s.Voters, server.id)
		} else {
			s.Nonvoters = append(s.Nonvoters, server.id)
		}
	}

	if r.isLeader() {
		s.LastContact = new(int64)
	} else if at := r.raft.LastContact(); !at.IsZero() {
		millis := time.Since(at).Milliseconds()
		s.LastContact = &millis
	}
	return s
}
