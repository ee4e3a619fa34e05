package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// maxStringLen is the longest name or address, in bytes.
const maxStringLen = 512

func validNameAndAddress(name, address string) bool {
	return name != "" && address != "" && len(name) <= maxStringLen && len(address) <= maxStringLen
}

// AddPeer makes a node a peer, importing, and plans with it. It counts as the node's first PeerUp. Repeated
// with the same join id it changes nothing.
//
// A name is taken only if a peer at another address has it that is neither down nor leaving. Only one process
// can listen at an address, so a live peer at the joiner's address is the joiner's own past. A peer whose
// name is taken over leaves, and the cluster does not wait for it. The partitions of which it has the only
// copy stay assigned to it until an operator gives them up.
//
// Once every peer has a zone, a joiner needs one, too. Otherwise a single node would end the spreading of all
// copies over the zones.
type AddPeer struct {
	ID     partition.NodeID `json:"ID"`
	JoinID uint64           `json:"JoinID"` // random, not zero; it names this attempt
	// Stamp is the value to which the map's stamp rises. What the joiner imports has this stamp or a lower
	// one, and all later writes have higher ones.
	Stamp   partition.Stamp `json:"Stamp"`
	Level   partition.Level `json:"Level"` // of its release
	Name    string          `json:"Name"`
	Address string          `json:"Address"`
	Zone    string          `json:"Zone,omitempty"`
	Weight  int             `json:"Weight,omitempty"`
}

func (c *AddPeer) apply(e *edit) Refusal {
	if c.ID == 0 || c.JoinID == 0 || !validNameAndAddress(c.Name, c.Address) {
		return ErrInvalid
	}
	if p, ok := e.Map.Peer(c.ID); ok {
		if p.JoinID == c.JoinID {
			return 0
		}
		return ErrIDTaken
	}
	if _, barred := slices.BinarySearch(e.Barred, c.JoinID); barred || e.isGone(c.ID) || e.hasJoined(c.JoinID) {
		return ErrBarred
	}
	if e.Map.Departing != 0 {
		return ErrDeparting
	}
	if c.Level < e.Map.Level {
		return ErrOldRelease
	}
	zone := effectiveZone(e.Map.Level, c.Zone, "")
	if zone == "" && e.Map.HasZones() {
		return ErrNoZone
	}
	// At most one peer that is not leaving has the name.
	if old, ok := e.Map.PeerNamed(c.Name); ok && old.State != partition.Leaving {
		if old.State == partition.Active && old.Address != c.Address {
			return ErrNameTaken
		}
		e.markLeaving(old.ID)
		e.peer(old.ID).Silent = true
		e.markForgotten(old.ID)
	}
	m := e.touch()
	i, _ := peerIndex(m.Peers, c.ID)
	m.Peers = slices.Insert(m.Peers, i, partition.Peer{
		ID: c.ID, Name: c.Name, Address: c.Address, Incarnation: 1, Level: c.Level,
		Importing: true, JoinID: c.JoinID, UpAt: e.version, Zone: zone, Weight: effectiveWeight(m.Level, c.Weight, 0),
	})
	m.Stamp = max(m.Stamp, c.Stamp)
	e.Last[c.ID] = lastCommand{Incarnation: 1}
	e.replan = true
	return 0
}

func (s *State) hasJoined(joinID uint64) bool {
	return slices.ContainsFunc(s.Map.Peers, func(p partition.Peer) bool { return p.JoinID == joinID })
}

// AbortJoin bars a join id for ever. It is refused if its peer has been added already. Other nodes may rely
// on the joiner by then, so it can only be removed by RemovePeer. A peer that was dropped again does not.
type AbortJoin struct {
	JoinID uint64 `json:"JoinID"`
}

func (c *AbortJoin) apply(e *edit) Refusal {
	if c.JoinID == 0 {
		return ErrInvalid
	}
	if e.hasJoined(c.JoinID) {
		return ErrJoined
	}
	e.Barred = insertSorted(e.Barred, c.JoinID)
	return 0
}

// ImportDone removes the importing mark from its proposer.
type ImportDone struct{}

func (*ImportDone) apply(e *edit) Refusal {
	if p, _ := e.Map.Peer(e.header.Proposer); p.Importing {
		e.peer(p.ID).Importing = false
	}
	return 0
}

// Departing bars AddPeer while the only node of this cluster joins another one.
type Departing struct {
	JoinID uint64 `json:"JoinID"`
}

func (c *Departing) apply(e *edit) Refusal {
	switch {
	case c.JoinID == 0:
		return ErrInvalid
	case e.Map.Departing == c.JoinID:
		return 0
	case e.Map.Departing != 0:
		return ErrDeparting
	case len(e.Map.Peers) != 1:
		return ErrNotAlone
	}
	e.touch().Departing = c.JoinID
	return 0
}

// Stay cancels departing of the same join id. If the cluster is not departing, it succeeds too.
type Stay struct {
	JoinID uint64 `json:"JoinID"`
}

func (c *Stay) apply(e *edit) Refusal {
	switch e.Map.Departing {
	case 0:
		return 0
	case c.JoinID:
		e.touch().Departing = 0
		return 0
	}
	return ErrDeparting
}
