package fsm

import "pipelinedht/partition"

// peerUp says that its proposer has started in the header's incarnation, and where it is. In rows where it is
// primary a new term begins, so that nothing from before its start counts. Repeated in the same incarnation,
// the command may only change the address, the zone and the weight.
type peerUp struct {
	Address string          `json:"Address"`
	Level   partition.Level `json:"Level"`
	Zone    string          `json:"Zone,omitempty"`
	Weight  int             `json:"Weight,omitempty"`
}

func (c *peerUp) apply(e *edit) Refusal {
	if c.Address == "" {
		return ErrInvalid
	}
	was, _ := e.Map.Peer(e.by.Proposer)
	hasStarted, zone := e.by.Incarnation != was.Incarnation, zoneAfter(e.Map.Level, c.Zone, was.Zone)
	weight := weightAfter(e.Map.Level, c.Weight, was.Weight)
	if hasStarted && c.Level < e.Map.Level {
		return ErrOldRelease
	}
	if !hasStarted && c.Address == was.Address && zone == was.Zone && weight == was.Weight {
		return 0
	}
	p := e.peer(was.ID)
	p.Address, p.Zone, p.Weight = c.Address, zone, weight
	e.replan = zone != was.Zone && e.Map.HasZones() || weight != was.Weight
	if !hasStarted {
		return 0
	}
	p.Incarnation, p.Level, p.UpAt = e.by.Incarnation, c.Level, e.version
	e.wake(p)
	for i := range e.Map.Table {
		if row := &e.Map.Table[i]; row.Primary == was.ID {
			e.beginTerm(row)
		}
	}
	return 0
}

// wake makes a silent peer active again, and plans with it if it was replaced. A leaving peer still leaves.
func (e *edit) wake(p *partition.Peer) {
	p.Silent = false
	if p.State == partition.Down || p.State == partition.Replaced {
		e.replan = e.replan || p.State == partition.Replaced
		p.State = partition.Active
	}
}

// peerChange is what the leader has noticed of a peer.
type peerChange string

const (
	peerDown     peerChange = "down"     // silent
	peerBack     peerChange = "back"     // heard again
	peerReplaced peerChange = "replaced" // silent for long, so targets are planned without it
)

// peerState is the leader's report whether a peer, in that incarnation, is heard. Status, planning and
// operators' commands depend on it, but safety never does. The plan leaves leaving peers out anyway.
type peerState struct {
	ID          partition.NodeID      `json:"ID"`
	Incarnation partition.Incarnation `json:"Incarnation"`
	Change      peerChange            `json:"Change"`
}

func (c *peerState) apply(e *edit) Refusal {
	was, ok := e.Map.Peer(c.ID)
	switch {
	case !ok:
		return ErrUnknownPeer
	case was.Incarnation != c.Incarnation:
		return ErrStale
	}
	switch c.Change {
	case peerDown:
		if was.State == partition.Active {
			e.peer(c.ID).State, e.thinned = partition.Down, true
		} else if was.State == partition.Leaving && !was.Silent {
			e.peer(c.ID).Silent, e.thinned = true, true
		}
	case peerBack:
		if e.Map.IsSilent(c.ID) {
			e.wake(e.peer(c.ID))
		}
	case peerReplaced:
		if was.State == partition.Active {
			return ErrNotDown
		}
		if was.State == partition.Down {
			e.peer(c.ID).State, e.replan = partition.Replaced, true
		}
	default:
		return ErrInvalid
	}
	return 0
}

// zoneAfter returns the zone of a peer that has told one. "" stands for none.
//
// Older releases drop the zone from a log entry. So all nodes ignore it until the cluster has ZoneLevel. Then
// each node tells its zone again (Raft.Up). A peer that tells none keeps the one that it has.
func zoneAfter(level partition.Level, told, has string) string {
	if level < partition.ZoneLevel || told == "" || len(told) > maxString {
		return has
	}
	return told
}

// weightAfter returns the Peer.Weight of a peer that has reported one; 0 stands for none. As with zones, it is
// ignored until the cluster has CapacityLevel, and a peer that reports none keeps the one that it has.
func weightAfter(level partition.Level, reported, has int) int {
	switch {
	case level < partition.CapacityLevel || reported < 1 || reported > partition.MaxWeight:
		return has
	case reported == 1:
		return 0
	}
	return reported
}
