package fsm

import (
	"errors"
	"fmt"
	"slices"

	"pipelinedht/partition"
)

// maxString is the longest name or address, in bytes.
const maxString = 512

// bootstrap is the first command of a log. It makes a cluster of one node.
type bootstrap struct {
	Cluster  partition.ClusterID `json:"Cluster"`
	Settings partition.Settings  `json:"Settings"`
	Stamp    partition.Stamp     `json:"Stamp"`
	Level    partition.Level     `json:"Level"`
	Name     string              `json:"Name"`
	Address  string              `json:"Address"`
	Zone     string              `json:"Zone,omitempty"`
	Weight   int                 `json:"Weight,omitempty"`
}

// apply is for a cluster that exists. State.bootstrap makes the first map.
func (*bootstrap) apply(*edit) Refusal { return ErrVoid }

// bootstrap makes the first map, in which the one node has every partition.
func (s *State) bootstrap(h header, b *bootstrap) Refusal {
	if b.Cluster == 0 || h.Proposer == 0 || !validContact(b.Name, b.Address) || checkSettings(b.Settings) != nil {
		return ErrInvalid
	}
	only := []partition.NodeID{h.Proposer}
	s.Map = &partition.Map{
		Cluster:  b.Cluster,
		Settings: b.Settings,
		Version:  1,
		Level:    b.Level,
		Stamp:    b.Stamp,
		Peers: []partition.Peer{{
			ID: h.Proposer, Name: b.Name, Address: b.Address, Incarnation: h.Incarnation, Level: b.Level, UpAt: 1,
			Zone: zoneAfter(b.Level, b.Zone, ""), Weight: weightAfter(b.Level, b.Weight, 0),
		}},
		Table: make([]partition.Row, b.Settings.Partitions),
	}
	for i := range s.Map.Table {
		s.Map.Table[i] = partition.Row{Epoch: 1, Term: 1, Primary: h.Proposer, InSync: only, Target: only, MinInSync: 1}
	}
	s.Last = map[partition.NodeID]lastCommand{h.Proposer: {Incarnation: h.Incarnation}}
	return 0
}

func checkSettings(s partition.Settings) error {
	var errs []error
	if s.Partitions < 1 || s.Partitions > partition.MaxPartitions {
		errs = append(errs, fmt.Errorf("%d partitions, want 1 to %d", s.Partitions, partition.MaxPartitions))
	}
	if s.Replicas < 1 || s.Replicas > partition.MaxReplicas {
		errs = append(errs, fmt.Errorf("%d replicas, want 1 to %d", s.Replicas, partition.MaxReplicas))
	}
	if len(s.Name) > maxString {
		errs = append(errs, fmt.Errorf("a name of %d bytes, want %d at most", len(s.Name), maxString))
	}
	if s.Hash != "xxhash64" {
		errs = append(errs, fmt.Errorf("hash %q, want \"xxhash64\"", s.Hash))
	}
	return errors.Join(errs...)
}

func validContact(name, address string) bool {
	return name != "" && address != "" && len(name) <= maxString && len(address) <= maxString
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
	if c.ID == 0 || c.JoinID == 0 || !validContact(c.Name, c.Address) {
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
	zone := zoneAfter(e.Map.Level, c.Zone, "")
	if zone == "" && e.Map.HasZones() {
		return ErrNoZone
	}
	// At most one peer that is not leaving has the name.
	if old, ok := e.Map.PeerNamed(c.Name); ok && old.State != partition.Leaving {
		if old.State == partition.Active && old.Address != c.Address {
			return ErrNameTaken
		}
		e.remove(old.ID)
		e.peer(old.ID).Silent = true
		e.markForgotten(old.ID)
	}
	m := e.touch()
	i, _ := peerIndex(m.Peers, c.ID)
	m.Peers = slices.Insert(m.Peers, i, partition.Peer{
		ID: c.ID, Name: c.Name, Address: c.Address, Incarnation: 1, Level: c.Level,
		Importing: true, JoinID: c.JoinID, UpAt: e.version, Zone: zone, Weight: weightAfter(m.Level, c.Weight, 0),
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
	e.Barred = insert(e.Barred, c.JoinID)
	return 0
}

// ImportDone removes the importing mark from its proposer.
type ImportDone struct{}

func (*ImportDone) apply(e *edit) Refusal {
	if p, _ := e.Map.Peer(e.by.Proposer); p.Importing {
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
	e.remove(c.ID)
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
		p.State, e.thinned = partition.Down, true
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
		e.remove(c.ID)
	}
	e.markForgotten(c.ID)
	e.giveUp(c.ID, only)
	return 0
}

// anotherStays reports whether another active peer stays that has already come up.
func (e *edit) anotherStays(but partition.NodeID) bool {
	return slices.ContainsFunc(e.Map.Peers, func(p partition.Peer) bool {
		return p.ID != but && p.State == partition.Active && e.hasComeUp(p)
	})
}

// hasComeUp reports whether a peer has done something in the cluster, and was not only added. The adding
// counts as its first start, but the peer may never have heard of it.
func (e *edit) hasComeUp(p partition.Peer) bool {
	return !p.Importing || p.Incarnation > 1 || e.Last[p.ID].Number > 0 || p.ID == e.by.Proposer ||
		holdsInSync(e.Map, p.ID)
}

func holdsInSync(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool { return slices.Contains(r.InSync, id) })
}

// remove marks a peer leaving. If the peer was silent already, the others do not wait for it.
func (e *edit) remove(id partition.NodeID) {
	p := e.peer(id)
	p.Silent = p.State == partition.Down || p.State == partition.Replaced
	p.State = partition.Leaving
	e.replan = true
	for i := range e.Map.Table {
		row := &e.Map.Table[i]
		e.setFormer(row, row.Former)
	}
}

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
