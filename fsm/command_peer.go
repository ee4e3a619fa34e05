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
	prev, _ := e.Map.Peer(e.header.Proposer)
	hasStarted, zone := e.header.Incarnation != prev.Incarnation, effectiveZone(e.Map.Level, c.Zone, prev.Zone)
	weight := effectiveWeight(e.Map.Level, c.Weight, prev.Weight)
	if hasStarted && c.Level < e.Map.Level {
		return ErrOldRelease
	}
	if !hasStarted && c.Address == prev.Address && zone == prev.Zone && weight == prev.Weight {
		return 0
	}
	p := e.peer(prev.ID)
	p.Address, p.Zone, p.Weight = c.Address, zone, weight
	e.replan = zone != prev.Zone && e.Map.HasZones() || weight != prev.Weight
	if !hasStarted {
		return 0
	}
	p.Incarnation, p.Level, p.UpAt = e.header.Incarnation, c.Level, e.version
	e.markUp(p)
	for i := range e.Map.Table {
		if row := &e.Map.Table[i]; row.Primary == prev.ID {
			e.beginTerm(row)
		}
	}
	return 0
}

// markUp makes a silent peer active again, and plans with it if it was replaced. A leaving peer still leaves.
func (e *edit) markUp(p *partition.Peer) {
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
	prev, ok := e.Map.Peer(c.ID)
	switch {
	case !ok:
		return ErrUnknownPeer
	case prev.Incarnation != c.Incarnation:
		return ErrStale
	}
	switch c.Change {
	case peerDown:
		if prev.State == partition.Active {
			e.peer(c.ID).State, e.lostReplica = partition.Down, true
		} else if prev.State == partition.Leaving && !prev.Silent {
			e.peer(c.ID).Silent, e.lostReplica = true, true
		}
	case peerBack:
		if e.Map.IsSilent(c.ID) {
			e.markUp(e.peer(c.ID))
		}
	case peerReplaced:
		if prev.State == partition.Active {
			return ErrNotDown
		}
		if prev.State == partition.Down {
			e.peer(c.ID).State, e.replan = partition.Replaced, true
		}
	default:
		return ErrInvalid
	}
	return 0
}

// effectiveZone returns the zone of a peer that has told one. "" stands for none.
//
// Older releases drop the zone from a log entry. So all nodes ignore it until the cluster has ZoneLevel. Then
// each node tells its zone again (Raft.Up). A peer that tells none keeps the one that it has.
func effectiveZone(level partition.Level, reported, current string) string {
	if level < partition.ZoneLevel || reported == "" || len(reported) > maxStringLen {
		return current
	}
	return reported
}

// effectiveWeight returns the Peer.Weight of a peer that has reported one; 0 stands for none. As with zones, it is
// ignored until the cluster has CapacityLevel, and a peer that reports none keeps the one that it has.
func effectiveWeight(level partition.Level, reported, current int) int {
	switch {
	case level < partition.CapacityLevel || reported < 1 || reported > partition.MaxWeight:
		return current
	case reported == 1:
		return 0
	}
	return reported
}
