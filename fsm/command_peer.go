package fsm

import "pipelinedht/partition"

// peerUp announces that its proposer has started, with the incarnation in the header. Each partition whose primary is
// the proposer begins a new term, so that messages from its earlier incarnations are ignored. A further peerUp in the
// same incarnation can change only the address, the zone and the weight.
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
	hasStarted := e.header.Incarnation != prev.Incarnation
	zone := effectiveZone(e.Map.Level, c.Zone, prev.Zone)
	weight := effectiveWeight(e.Map.Level, c.Weight, prev.Weight)
	if hasStarted && c.Level < e.Map.Level {
		return ErrOldRelease
	}
	if !hasStarted && c.Address == prev.Address && zone == prev.Zone && weight == prev.Weight {
		return 0
	}

	p := e.peer(prev.ID)
	p.Address = c.Address
	p.Zone = zone
	p.Weight = weight
	zoneChanged := zone != prev.Zone && e.Map.HasZones()
	e.replan = zoneChanged || weight != prev.Weight
	if !hasStarted {
		return 0
	}

	// The node has restarted, so each partition for which it is the primary begins a new term.
	p.Incarnation = e.header.Incarnation
	p.Level = c.Level
	p.UpAt = e.version
	e.markUp(p)
	for i := range e.Map.Rows {
		if row := &e.Map.Rows[i]; row.Primary == prev.ID {
			e.beginTerm(row)
		}
	}
	return 0
}

// markUp clears a peer's down mark, and replans if it was replaced. A leaving peer keeps leaving.
func (e *edit) markUp(p *partition.Peer) {
	p.MarkedDown = false
	if p.State == partition.Down || p.State == partition.Replaced {
		e.replan = e.replan || p.State == partition.Replaced
		p.State = partition.Active
	}
}

// peerChange is a verdict of the leader's failure detector.
type peerChange string

const (
	peerDown     peerChange = "down"
	peerBack     peerChange = "back"
	peerReplaced peerChange = "replaced" // down for so long that targets are planned without it
)

// peerState is the leader's report on the health of one incarnation of a peer. Status, placement and operators'
// commands depend on these reports, but safety never does. A leaving peer is never marked as replaced, because
// placement already excludes it.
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
			e.peer(c.ID).State = partition.Down
			e.lostReplica = true
		} else if prev.State == partition.Leaving && !prev.MarkedDown {
			e.peer(c.ID).MarkedDown = true
			e.lostReplica = true
		}
	case peerBack:
		if e.Map.IsDown(c.ID) {
			e.markUp(e.peer(c.ID))
		}
	case peerReplaced:
		if prev.State == partition.Active {
			return ErrNotDown
		}
		if prev.State == partition.Down {
			e.peer(c.ID).State = partition.Replaced
			e.replan = true
		}
	default:
		return ErrInvalid
	}
	return 0
}

// effectiveZone returns the zone to store for a peer, given its reported and current zones. A peer that reports ""
// keeps its current zone.
//
// Older releases drop the zone when they decode a log entry, so all nodes ignore reported zones until the cluster
// reaches ZoneLevel. Each node then reports its zone again (Raft.Up).
func effectiveZone(level partition.Level, reported, current string) string {
	if level < partition.ZoneLevel || reported == "" || len(reported) > maxStringLen {
		return current
	}
	return reported
}

// effectiveWeight returns the weight to store for a peer, given its reported and current weights. Reports are ignored
// below CapacityLevel, because older releases drop the field. A peer that reports 0 keeps its current weight. The
// default of 1 is stored as 0.
func effectiveWeight(level partition.Level, reported, current int) int {
	switch {
	case level < partition.CapacityLevel || reported < 1 || reported > partition.MaxWeight:
		return current
	case reported == 1:
		return 0
	}
	return reported
}
