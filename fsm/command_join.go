package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// maxStringLen is the maximum length of a name, address or zone, in bytes.
const maxStringLen = 512

func validNameAndAddress(name, address string) bool {
	return name != "" && address != "" && len(name) <= maxStringLen && len(address) <= maxStringLen
}

// AddPeer adds a node as an importing peer, and replans the placement. It counts as the node's first peerUp, and is
// idempotent for one join ID.
//
// If an active peer at another address has the joiner's name, the command fails with ErrNameTaken. Otherwise the joiner
// takes over the name: its holder is either down, or an earlier run of the joiner, because only one process can listen
// at an address. The old peer is marked leaving and down. If it has the only replica of a partition, the partition
// stays assigned to it until an operator gives the data up.
//
// Once every peer has a zone, a joiner needs a zone too. Otherwise a single node would turn off zone-aware placement.
type AddPeer struct {
	ID     partition.NodeID `json:"ID"`
	JoinID uint64           `json:"JoinID"` // random and not zero; identifies this join across retries
	// Timestamp is the minimum for the map's closed timestamp after the join. The records that the joiner imports have
	// timestamps up to Timestamp, and all later writes get higher ones.
	Timestamp partition.Timestamp `json:"Stamp"`
	Level     partition.Level     `json:"Level"` // the feature level of the joiner's release
	Name      string              `json:"Name"`
	Address   string              `json:"Address"`
	Zone      string              `json:"Zone,omitempty"`
	Weight    int                 `json:"Weight,omitempty"`
	// BringsKeys says that the joiner has keys which the cluster may lack.
	BringsKeys bool `json:"BringsKeys,omitempty"`
	// ComparedAt is the ring version from which on the joiner has compared its keys with the cluster's, or 0 if conflicts do
	// not matter. A peer that has joined since may bring the same keys, so the command then fails.
	ComparedAt partition.RingVersion `json:"ComparedAt,omitempty"`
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
	hasJoinedSince := func(p partition.Peer) bool { return p.Incarnation == 1 && p.UpAt > c.ComparedAt }
	if c.ComparedAt != 0 && e.Map.Level >= partition.RecoveryLevel && slices.ContainsFunc(e.Map.Peers, hasJoinedSince) {
		return ErrJoinedSince
	}
	zone := effectiveZone(e.Map.Level, c.Zone, "")
	if zone == "" && e.Map.HasZones() {
		return ErrNoZone
	}

	// Names are unique among the peers that are not leaving.
	if old, ok := e.Map.PeerNamed(c.Name); ok && old.State != partition.Leaving {
		if old.State == partition.Active && old.Address != c.Address {
			return ErrNameTaken
		}
		e.markLeaving(old.ID)
		e.peer(old.ID).MarkedDown = true
		e.markForgotten(old.ID)
	}

	m := e.editMap()
	i, _ := peerIndex(m.Peers, c.ID)
	m.Peers = slices.Insert(m.Peers, i, partition.Peer{
		ID: c.ID, Name: c.Name, Address: c.Address, Incarnation: 1, Level: c.Level,
		Importing: true, JoinID: c.JoinID, UpAt: e.version, Zone: zone, Weight: effectiveWeight(m.Level, c.Weight, 0),
		BringsKeys: c.BringsKeys && m.Level >= partition.RecoveryLevel,
	})
	m.Timestamp = max(m.Timestamp, c.Timestamp)
	e.Last[c.ID] = lastCommand{Incarnation: 1}
	e.replan = true
	return 0
}

func (s *State) hasJoined(joinID uint64) bool {
	return slices.ContainsFunc(s.Map.Peers, func(p partition.Peer) bool { return p.JoinID == joinID })
}

// AbortJoin permanently bars a join ID from AddPeer. It fails if the joiner is already a peer, because other nodes may
// rely on the joiner by then. Use RemovePeer in that case.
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

// ImportDone records that its proposer has finished merging its own keys into the cluster after a join.
type ImportDone struct {
	// Recovery is set if the proposer is a survivor, and this cluster either comes from the same recovery or was empty.
	Recovery *partition.Recovery `json:"Recovery,omitempty"`
}

func (c *ImportDone) apply(e *edit) Refusal {
	if p, _ := e.Map.Peer(e.header.Proposer); !p.Importing {
		return 0
	}

	importer := e.peer(e.header.Proposer)
	importer.Importing, importer.BringsKeys = false, false
	if c.Recovery != nil && e.Map.Level >= partition.RecoveryLevel {
		e.addSurvivor(*c.Recovery)
	}
	if e.hasAllSurvivors() {
		e.clearSurvivors()
	}
	e.dropJoinedFounders()
	return 0
}

// Departing records that this cluster's only node is joining another cluster. AddPeer fails until Stay cancels the
// departure.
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

	e.editMap().Departing = c.JoinID
	return 0
}

// Stay cancels a node's departure to another cluster (see Departing), so that this cluster accepts joins again. JoinID
// must match the departure's. Stay also succeeds if there is no departure.
type Stay struct {
	JoinID uint64 `json:"JoinID"`
}

func (c *Stay) apply(e *edit) Refusal {
	switch e.Map.Departing {
	case 0:
		return 0
	case c.JoinID:
		e.editMap().Departing = 0
		return 0
	}
	return ErrDeparting
}
