package fsm

import (
	"fmt"
	"time"

	"pipelinedht/partition"
)

// Event is something that has happened to a peer. Events are for operators; no decision depends on them.
type Event struct {
	Version partition.RingVersion `json:"version"` // the ring version after the event
	At      time.Time             `json:"at"`      // in whole seconds, by the Raft leader's clock
	ID      partition.NodeID      `json:"id"`
	Name    string                `json:"name"`
	Address string                `json:"address"`
	What    string                `json:"what"`         // follows the name in a sentence: "has joined"
	By      string                `json:"by,omitempty"` // the client that requested the change
}

const maxEvents = 50

// recordEvents appends an event for each peer that has changed, given the peers before the command. Events are derived
// from the log, so all nodes have the same history, even after a restart.
func (s *State) recordEvents(before []partition.Peer, at time.Time, client string) {
	if before == nil || s.Map == nil {
		return // the bootstrap is not recorded
	}

	prev := partition.Map{Peers: before}
	add := func(p partition.Peer, what string) {
		s.History = append(s.History, Event{s.Map.Version, at.UTC().Truncate(time.Second), p.ID, p.Name, p.Address, what, client})
	}

	// If a new node has taken over a peer's name, record an event only for the new node. An event for the old peer
	// would suggest that the running node is leaving.
	isReplaced := func(p partition.Peer) bool {
		now, ok := s.Map.PeerNamed(p.Name)
		return ok && now.ID != p.ID && now.State != partition.Leaving
	}

	for _, p := range before {
		if !s.Map.HasPeer(p.ID) && !isReplaced(p) {
			add(p, "has left")
		}
	}

	for _, p := range s.Map.Peers {
		old, known := prev.Peer(p.ID)
		wasDown, isDown := prev.IsDown(p.ID), s.Map.IsDown(p.ID)
		namesake, wasNamed := prev.PeerNamed(p.Name)
		switch {
		case isReplaced(p):
		case !known && wasNamed && namesake.State != partition.Leaving:
			add(p, "has rejoined as a new member")
		case !known:
			add(p, "has joined")
		case p.State == partition.Leaving && old.State != partition.Leaving:
			add(p, "leaves")
		case p.State != partition.Leaving && old.State == partition.Leaving:
			add(p, "stays: its leave was cancelled")
		case !wasDown && isDown:
			add(p, "is down")
		case wasDown && !isDown:
			add(p, "is back")
		case p.State == partition.Replaced && old.State != partition.Replaced:
			add(p, "stays down: the others rebuild its replicas")
		case p.Zone != old.Zone:
			add(p, "is in zone "+p.Zone+" now")
		case p.Weight != old.Weight:
			add(p, fmt.Sprintf("has weight %d now", p.Shares()))
		case p.Incarnation != old.Incarnation:
			add(p, "has started again")
		}
	}

	s.History = s.History[max(0, len(s.History)-maxEvents):]
}

// History returns the latest events, oldest first.
func (r *Raft) History() []Event {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	return r.machine.state.History
}
