package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// RemovePeer marks a peer as leaving, and replans without it. The peer is dropped from the map with its last replica.
//
// Another active peer must remain, to take the replicas. A peer that is down may leave only if every partition has an
// in-sync replica elsewhere.
type RemovePeer struct {
	ID partition.NodeID `json:"ID"`
}

func (c *RemovePeer) apply(e *edit) Refusal {
	leaver, ok := e.Map.Peer(c.ID)
	switch {
	case !ok:
		return ErrUnknownPeer
	case leaver.State == partition.Leaving:
		return 0
	case !e.anotherStays(c.ID):
		return ErrLastPeer
	case leaver.State != partition.Active && len(e.Map.OnlyCopyOn(c.ID)) > 0:
		return ErrLastCopy
	}

	e.markLeaving(c.ID)
	if leaver.State != partition.Active {
		e.markForgotten(c.ID)
	}
	return 0
}

// CancelLeave makes a leaving peer an ordinary one again, and replans. It is refused once the peer has been dropped,
// and does nothing to a peer that is not leaving.
type CancelLeave struct {
	ID partition.NodeID `json:"ID"`
}

func (c *CancelLeave) apply(e *edit) Refusal {
	leaver, ok := e.Map.Peer(c.ID)
	namesake, _ := e.Map.PeerNamed(leaver.Name)
	switch {
	case !ok:
		return ErrUnknownPeer
	case leaver.State != partition.Leaving:
		return 0
	case leaver.Forgotten:
		return ErrForgotten
	case namesake.State != partition.Leaving:
		return ErrNameTaken
	case leaver.Zone == "" && e.Map.HasZones():
		return ErrNoZone
	}

	p := e.peer(c.ID)
	p.State = partition.Active
	p.Silent = false
	e.replan = true
	if leaver.Silent {
		p.State = partition.Down
		e.lostReplica = true
	}
	return 0
}

// markForgotten records that a peer is removed by force, so that it cannot cancel its leave.
func (e *edit) markForgotten(id partition.NodeID) {
	if p, _ := e.Map.Peer(id); !p.Forgotten && e.Map.Level >= partition.CapacityLevel {
		e.peer(id).Forgotten = true
	}
}

// ForgetPeer is an operator's statement that a peer is gone for good. The peer must be down, and may already be
// leaving. The other peers rebuild its replicas, and it is dropped with the last one. If it has the only replica of a
// partition, the command is refused without GiveUp.
//
// A partition that is given up continues from a former replica, or empty: see unclean_election.go.
//
// The forgotten peer must really have stopped. A primary that is alone in its in-sync set needs no lease, so a peer
// that is only cut off keeps serving until it learns of this command.
type ForgetPeer struct {
	ID     partition.NodeID `json:"ID"`
	GiveUp bool             `json:"GiveUp"` // give up the partitions whose only replica it has
}

func (c *ForgetPeer) apply(e *edit) Refusal {
	peer, ok := e.Map.Peer(c.ID)
	if !ok {
		return ErrUnknownPeer
	}

	only := e.Map.OnlyCopyOn(c.ID)
	switch {
	case !e.Map.IsSilent(c.ID):
		return ErrNotDown
	case !e.anotherStays(c.ID):
		return ErrLastPeer
	case len(only) > 0 && !c.GiveUp:
		return ErrLastCopy
	}

	if peer.State != partition.Leaving {
		e.markLeaving(c.ID)
	}
	e.markForgotten(c.ID)
	e.giveUp(c.ID, only)
	return 0
}

// anotherStays reports whether there is another active peer that has come up.
func (e *edit) anotherStays(except partition.NodeID) bool {
	return slices.ContainsFunc(e.Map.Peers, func(p partition.Peer) bool {
		return p.ID != except && p.State == partition.Active && e.hasComeUp(p)
	})
}

// hasComeUp reports whether a peer has done anything in the cluster since it was added. AddPeer counts as its first
// start, but the peer may never have learnt of it.
func (e *edit) hasComeUp(p partition.Peer) bool {
	return !p.Importing || p.Incarnation > 1 || e.Last[p.ID].Number > 0 || p.ID == e.header.Proposer ||
		holdsInSync(e.Map, p.ID)
}

func holdsInSync(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool { return slices.Contains(r.InSync, id) })
}

// markLeaving marks a peer as leaving. If it is down, Peer.Silent keeps that fact, so that nobody waits for it.
func (e *edit) markLeaving(id partition.NodeID) {
	p := e.peer(id)
	p.Silent = p.State == partition.Down || p.State == partition.Replaced
	p.State = partition.Leaving
	e.replan = true
	for i := range e.Map.Table {
		row := &e.Map.Table[i]
		e.setFormer(row, row.Former)
	}
}
