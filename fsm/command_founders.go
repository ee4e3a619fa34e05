package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// AwaitedFounders lists the founders (the nodes that a new cluster was bootstrapped with) that have not finished
// joining. The list affects only the cluster's status. The zero value means that no founder is missing.
//
// As a command, it replaces State.Founders.
type AwaitedFounders struct {
	Names []string `json:"Names"` // never edited in place, because snapshots share it
	// Enough ends the wait once the cluster has this many peers, whatever their names. If it is 0, only Names counts.
	Enough int `json:"Enough,omitempty"`
}

func (c *AwaitedFounders) apply(e *edit) Refusal {
	e.Founders = *c
	e.dropJoinedFounders()
	return 0
}

// without returns the founders that are still awaited in a cluster of these peers.
func (c *AwaitedFounders) without(peers []partition.Peer) AwaitedFounders {
	names := slices.DeleteFunc(slices.Clone(c.Names), func(name string) bool {
		return slices.ContainsFunc(peers, func(p partition.Peer) bool { return p.Name == name })
	})

	hasEnough := c.Enough > 0 && len(peers) >= c.Enough
	if hasEnough || len(names) == 0 {
		return AwaitedFounders{}
	}
	return AwaitedFounders{Names: names, Enough: c.Enough}
}

// dropJoinedFounders stops waiting for the founders that have finished joining. A peer that is still importing its keys does
// not count, because it may yet be removed.
func (e *edit) dropJoinedFounders() {
	mayBeRemoved := func(p partition.Peer) bool { return p.Importing || p.State == partition.Leaving }
	e.Founders = e.Founders.without(slices.DeleteFunc(slices.Clone(e.Map.Peers), mayBeRemoved))
}

// ForgetFounder stops waiting for a founder. It does nothing if the founder is not awaited.
type ForgetFounder struct {
	Name string `json:"Name"`
}

func (c *ForgetFounder) apply(e *edit) Refusal {
	if i := slices.Index(e.Founders.Names, c.Name); i >= 0 {
		e.Founders.Names = slices.Delete(slices.Clone(e.Founders.Names), i, i+1)
		e.Founders.Enough = max(e.Founders.Enough-1, 0)
		e.dropJoinedFounders()
	}
	return 0
}

// MissingFounders returns the names of the awaited founders that have not started to join.
func (r *Raft) MissingFounders() []string {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()

	s := r.machine.state
	if s.Map == nil {
		return nil
	}
	return s.Founders.without(s.Map.Peers).Names
}
