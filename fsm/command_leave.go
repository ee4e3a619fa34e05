package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// RemovePeer marks a peer as leaving, and replans the placement without it. The peer is dropped from the map once it
// has no replicas left.
//
// Another active peer must remain to receive the replicas. A peer that is down may leave only if every partition has an
// in-sync replica elsewhere.
//
// A peer's own leave also requires that enough nodes stay up (MinNodesUp). That is decided here, because two nodes that
// leave at once would each count on the other. The leaver cannot simply wait instead, because it gives up its Raft vote.
type RemovePeer struct {
	ID partition.NodeID `json:"ID"`
	// AllowsFewUp means that one other active peer is enough. A scratch node sets it, and so does a joiner that backs out.
	AllowsFewUp bool `json:"Scratch,omitempty"`
}

func (c *RemovePeer) apply(e *edit) Refusal {
	leaver, ok := e.Map.Peer(c.ID)
	isOwnLeave := c.ID == e.header.Proposer && e.Map.Level >= partition.CopiesLevel
	switch {
	case !ok:
		return ErrUnknownPeer
	case leaver.State == partition.Leaving:
		return 0
	case !e.hasOtherActivePeer(c.ID):
		return ErrLastPeer
	case leaver.State != partition.Active && len(e.Map.OnlyReplicaOn(c.ID)) > 0:
		return ErrLastReplica
	case isOwnLeave && !c.AllowsFewUp && !HasEnoughUp(e.Map.Without(c.ID)):
		return ErrTooFewUp
	}

	e.markLeaving(c.ID)
	if isOwnLeave { // the peer is running, even if it is still marked down
		e.peer(c.ID).AllowsFewUp = c.AllowsFewUp
	} else if leaver.State != partition.Active {
		e.markForgotten(c.ID)
	}
	return 0
}

// CancelLeave reverts RemovePeer, and replans the placement. It fails once the peer has been dropped from the map, and
// does nothing if the peer is not leaving.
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
	p.MarkedDown = false
	p.AllowsFewUp = false
	e.replan = true
	if leaver.MarkedDown {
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

// ForgetPeer is an operator's statement that a peer is permanently gone. The peer must be down, and may already be
// leaving. The other peers rebuild its replicas, and it is then dropped from the map. If it has the only in-sync
// replica of a partition, the command requires GiveUp.
//
// A partition that is given up restarts from a former replica, or empty if there is none. See unclean_election.go.
//
// The forgotten peer must really have stopped. A primary that is alone in its in-sync set needs no lease, so a peer
// that is merely cut off keeps serving until it learns of this command.
type ForgetPeer struct {
	ID     partition.NodeID `json:"ID"`
	GiveUp bool             `json:"GiveUp"` // accept data loss where the peer has the only in-sync replica
}

func (c *ForgetPeer) apply(e *edit) Refusal {
	peer, ok := e.Map.Peer(c.ID)
	if !ok {
		return ErrUnknownPeer
	}

	only := e.Map.OnlyReplicaOn(c.ID)
	switch {
	case !e.Map.IsDown(c.ID):
		return ErrNotDown
	case !e.hasOtherActivePeer(c.ID):
		return ErrLastPeer
	case len(only) > 0 && !c.GiveUp:
		return ErrLastReplica
	}

	if peer.State != partition.Leaving {
		e.markLeaving(c.ID)
	}
	e.markForgotten(c.ID)
	e.giveUp(c.ID, only)
	return 0
}

// hasOtherActivePeer reports whether any peer other than except is active and has taken part in the cluster (see hasComeUp).
func (e *edit) hasOtherActivePeer(except partition.NodeID) bool {
	return slices.ContainsFunc(e.Map.Peers, func(p partition.Peer) bool {
		return p.ID != except && p.State == partition.Active && e.hasComeUp(p)
	})
}

// hasComeUp reports whether a peer has done anything in the cluster since it was added. Being in the map does not prove
// that, because the peer may never have learned that AddPeer succeeded.
func (e *edit) hasComeUp(p partition.Peer) bool {
	return !p.Importing || p.Incarnation > 1 || e.Last[p.ID].Number > 0 || p.ID == e.header.Proposer ||
		holdsInSync(e.Map, p.ID)
}

func holdsInSync(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Rows, func(r partition.Row) bool { return slices.Contains(r.InSync, id) })
}

// markLeaving marks a peer as leaving. Peer.State cannot be both Leaving and Down, so Peer.MarkedDown records whether the
// peer is down. Otherwise other nodes would wait for a dead peer.
func (e *edit) markLeaving(id partition.NodeID) {
	p := e.peer(id)
	p.MarkedDown = p.State == partition.Down || p.State == partition.Replaced
	p.State = partition.Leaving
	e.replan = true
	for i := range e.Map.Rows {
		row := &e.Map.Rows[i]
		e.setFormer(row, row.Former)
	}
}
