package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// RemovePeer marks a peer leaving and plans without it. The peer is dropped with its last copy. A live peer
// may leave as long as another live one stays, to which it can hand over everything. A silent one may leave
// only if every partition has an in-sync copy elsewhere.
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

// CancelLeave makes a leaving peer a member like any other again, and plans with it. It comes too late once the
// peer has been dropped. For a peer that is not leaving it changes nothing.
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
	p.State, p.Silent, e.replan = partition.Active, false, true
	if leaver.Silent {
		p.State, e.lostReplica = partition.Down, true
	}
	return 0
}

// markForgotten records that a peer leaves without having asked for it.
func (e *edit) markForgotten(id partition.NodeID) {
	if p, _ := e.Map.Peer(id); !p.Forgotten && e.Map.Level >= partition.CapacityLevel {
		e.peer(id).Forgotten = true
	}
}

// ForgetPeer is an operator's statement that a peer is gone for good. The peer must be silent. Like a leaving
// peer it is dropped with its last copy, which the other peers replace. If it has the only copy of a
// partition, the operator must say that the partition is given up, or else the command is refused. A peer
// that was removed before and then fell silent can be forgotten too, to give up such partitions.
//
// A partition that is given up continues from an older replica, or empty (see restartLost). The forgotten peer
// must not run any more. If it is alone in an in-sync set it needs no lease from another node. So a peer that is
// only cut off continues to serve until it hears of this command.
type ForgetPeer struct {
	ID     partition.NodeID `json:"ID"`
	GiveUp bool             `json:"GiveUp"` // give up the partitions of which it has the only copy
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

// anotherStays reports whether another active peer stays that has already come up.
func (e *edit) anotherStays(except partition.NodeID) bool {
	return slices.ContainsFunc(e.Map.Peers, func(p partition.Peer) bool {
		return p.ID != except && p.State == partition.Active && e.hasComeUp(p)
	})
}

// hasComeUp reports whether a peer has done something in the cluster, and was not only added. The adding
// counts as its first start, but the peer may never have heard of it.
func (e *edit) hasComeUp(p partition.Peer) bool {
	return !p.Importing || p.Incarnation > 1 || e.Last[p.ID].Number > 0 || p.ID == e.header.Proposer ||
		holdsInSync(e.Map, p.ID)
}

func holdsInSync(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool { return slices.Contains(r.InSync, id) })
}

// markLeaving marks a peer leaving. If the peer was silent already, the others do not wait for it.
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
