package partition

import (
	"fmt"
	"slices"
	"sort"
)

// PeerState is the state in which the cluster sees a peer. Only status and placement use it. The safety of
// data does not depend on it.
type PeerState uint8

const (
	// Active: the peer answers heartbeats.
	Active PeerState = iota
	// Down: the peer is silent; its copies keep their places for a while.
	Down
	// Replaced: the peer was down for longer than --replace-after. Placement ignores it until it comes back.
	Replaced
	// Leaving: the peer was removed. It leaves the map when it has no copies any more.
	Leaving
)

// String returns the word for programs. It stands in JSON, also on disk. cmd/dht/status.go has the words for
// people.
func (s PeerState) String() string { return peerStates[s] }

var peerStates = [...]string{Active: "active", Down: "down", Replaced: "replaced", Leaving: "leaving"}

// MarshalText writes the form of String.
func (s PeerState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads a word that MarshalText writes.
func (s *PeerState) UnmarshalText(text []byte) error {
	i := slices.Index(peerStates[:], string(text))
	if i < 0 {
		return fmt.Errorf("peer state %q is none of %q", text, peerStates)
	}
	*s = PeerState(i)
	return nil
}

// Level is a feature level. A release has a new level if its nodes write something that an earlier release
// cannot read. This can be in messages, on disk or in the Raft log.
//
// Nodes of two releases can be in one cluster, because no node writes anything newer than Map.Level. For
// example, level 2 adds a field to records. A node writes the field only when Map.Level is 2. All later
// releases must also read records without the field.
type Level int

// NewestLevel is the level of this release.
const NewestLevel Level = 4

// AddLevel is the level from which on there are OpAdd and Op.KeepEnd. Log records have sums from then on.
const AddLevel Level = 2

// ZoneLevel is the level from which on the map knows the zones of its peers.
const ZoneLevel Level = 3

// SpreadLevel is the level from which on an in-sync set keeps two failure domains, and a partition whose
// in-sync replicas are given up continues from an older replica (Row.Former).
const SpreadLevel Level = 4

// CapacityLevel is the level from which on peers have weights and replica limits, settings can be changed, and
// a leave can be cancelled.
const CapacityLevel Level = 4

// Peer is a node in the map.
type Peer struct {
	ID          NodeID      `json:"id"`
	Name        string      `json:"name"`
	Address     string      `json:"address"` // host:port
	Incarnation Incarnation `json:"incarnation"`
	Level       Level       `json:"level"` // of its release
	State       PeerState   `json:"state"`
	Importing   bool        `json:"importing,omitempty"` // the data that it brought are still being imported
	JoinID      uint64      `json:"join_id,omitempty"`   // of the AddPeer that brought it; 0 for the first peer
	UpAt        Version     `json:"up_at"`               // ring version of its last start (PeerUp, AddPeer or bootstrap)
	// Silent: the peer is leaving and does not answer. If only this peer has some data, the cluster waits for
	// its return, or until an operator gives the data up.
	Silent bool `json:"silent,omitempty"`
	// Zone names what can fail as a whole, such as a rack or a data centre. "": the peer has told none.
	Zone string `json:"zone,omitempty"`
	// Weight is the peer's share of replicas and primaries, relative to the others. 0 stands for 1: see Shares.
	Weight int `json:"weight,omitempty"`
	// Limit is how many replicas the peer has room for. It counts only with Limited: see Map.LimitOf.
	Limit   int  `json:"limit,omitempty"`
	Limited bool `json:"limited,omitempty"`
	// Forgotten: the peer is leaving, and has not asked for that. Such a removal cannot be cancelled.
	Forgotten bool `json:"forgotten,omitempty"`
}

// MaxWeight is the highest Peer.Weight.
const MaxWeight = 1000

// Shares returns the peer's weight, from 1 to MaxWeight.
func (p Peer) Shares() int { return max(1, p.Weight) }

// Row is one partition in the table. Its slices are never edited in place.
type Row struct {
	Epoch     Epoch    `json:"epoch"`
	Term      Term     `json:"term"`
	Primary   NodeID   `json:"primary"`
	InSync    []NodeID `json:"in_sync"` // Invariant: contains Primary; ascending
	Target    []NodeID `json:"target"`  // preferred primary first
	MinInSync int      `json:"min_in_sync"`
	// ResetAt is the ring version at which the partition's data were given up. It started again without data
	// then, and older copies are deleted. 0: never.
	ResetAt Version `json:"reset_at,omitempty"`
	// Former are the replicas that have failed since the in-sync set was last complete, the latest first. They
	// may lack the newest writes. If an operator gives the in-sync replicas up, they are asked in this order.
	Former []NodeID `json:"former,omitempty"`
	// RolledBackAt is the ring version at which the partition last continued from a former replica. 0: never.
	RolledBackAt Version `json:"rolled_back_at,omitempty"`
	// GivenUp is the node whose writes an operator has last given up. It may still have them. 0: none.
	GivenUp NodeID `json:"given_up,omitempty"`
	// Unclean: the primary is a former replica (an unclean election), and has yet to confirm that its data are
	// complete. It serves nothing before that.
	Unclean bool `json:"unclean,omitempty"`
}

// LostAt returns the ring version at which the partition last lost acknowledged writes by an operator's
// command. Sequences from before that version have no meaning any more. 0: never.
func (r *Row) LostAt() Version { return max(r.ResetAt, r.RolledBackAt) }

// HasCopy reports whether node is in the in-sync set or the target.
func (r *Row) HasCopy(node NodeID) bool {
	return slices.Contains(r.InSync, node) || slices.Contains(r.Target, node)
}

// HasData reports whether node has a replica that takes its space already: it is in sync, or has been.
func (r *Row) HasData(node NodeID) bool {
	return slices.Contains(r.InSync, node) || slices.Contains(r.Former, node)
}

// IsShort reports whether the partition refuses writes until it has another copy.
func (r *Row) IsShort() bool { return len(r.InSync) < r.MinInSync }

// Settled reports whether the in-sync set is the target, and the primary the preferred one.
func (r *Row) Settled() bool {
	if len(r.InSync) != len(r.Target) || len(r.Target) == 0 || r.Primary != r.Target[0] {
		return false
	}
	for _, n := range r.Target {
		if !slices.Contains(r.InSync, n) {
			return false
		}
	}
	return true
}

// Map is what Raft agrees on. A published Map is immutable.
type Map struct {
	Cluster   ClusterID `json:"cluster"`
	Settings  Settings  `json:"settings"`
	Version   Version   `json:"version"`
	Level     Level     `json:"level"`               // in use: the lowest of the peers; it never falls
	Stamp     Stamp     `json:"stamp"`               // closed: primaries give stamps above this one; it never falls
	Departing uint64    `json:"departing,omitempty"` // join with which the last node leaves the cluster; 0: none
	Peers     []Peer    `json:"peers"`               // ascending by ID
	Table     []Row     `json:"table"`               // indexed by ID
}

// Peer returns the peer with that id.
func (m *Map) Peer(id NodeID) (Peer, bool) {
	i := sort.Search(len(m.Peers), func(i int) bool { return m.Peers[i].ID >= id })
	if i < len(m.Peers) && m.Peers[i].ID == id {
		return m.Peers[i], true
	}
	return Peer{}, false
}

// HasPeer reports whether m has that node as a peer. m may be nil, which has no peers.
func (m *Map) HasPeer(id NodeID) bool {
	if m == nil {
		return false
	}
	_, ok := m.Peer(id)
	return ok
}

// IsUpIn reports whether m has that node as a peer in this incarnation.
func (m *Map) IsUpIn(id NodeID, i Incarnation) bool {
	p, ok := m.Peer(id)
	return ok && p.Incarnation == i
}

// PeerNamed returns the peer with that name. If several have it, it returns the one that is not leaving.
func (m *Map) PeerNamed(name string) (Peer, bool) {
	var found Peer
	ok := false
	for _, p := range m.Peers {
		if p.Name == name && (!ok || found.State == Leaving) {
			found, ok = p, true
		}
	}
	return found, ok
}

// HasZones reports whether zones count for copies and voters. They do as soon as every peer that stays has
// one.
func (m *Map) HasZones() bool {
	staying := 0
	for _, p := range m.Peers {
		if p.State == Leaving {
			continue
		}
		if p.Zone == "" {
			return false
		}
		staying++
	}
	return staying > 0
}

// zones returns the zone of each peer. It is empty if zones do not count.
func (m *Map) zones() map[NodeID]string {
	zones := make(map[NodeID]string)
	if m.HasZones() {
		for _, p := range m.Peers {
			zones[p.ID] = p.Zone
		}
	}
	return zones
}

// zonesOf returns the different zones of those nodes that have one.
func zonesOf(nodes []NodeID, zones map[NodeID]string) []string {
	var in []string
	for _, id := range nodes {
		if zone, known := zones[id]; known && !slices.Contains(in, zone) {
			in = append(in, zone)
		}
	}
	return in
}

// UnservedWithout returns, by zone, how many partitions no node could serve if all nodes of that zone failed
// at once. It has no entry for a zone that can fail without this, and is empty if zones do not count.
func (m *Map) UnservedWithout() map[string]int {
	zones, unserved := m.zones(), make(map[string]int)
	for _, p := range m.Peers {
		if m.IsSilent(p.ID) {
			delete(zones, p.ID)
		}
	}
	for i := range m.Table {
		if in := zonesOf(m.Table[i].InSync, zones); len(in) == 1 {
			unserved[in[0]]++
		}
	}
	delete(unserved, "") // only a peer that leaves can be without a zone
	return unserved
}

// LackingZones returns how many partitions have targets in fewer zones than possible. The plan does this if a
// zone has too few nodes for its copies. It returns 0 if zones do not count.
func (m *Map) LackingZones() int {
	zones, lacking := m.zones(), 0
	all := len(zonesOf(eligible(m.Peers), zones))
	for i := range m.Table {
		if target := m.Table[i].Target; len(zonesOf(target, zones)) < min(len(target), all) {
			lacking++
		}
	}
	return lacking
}

// KeepsTombstones reports whether deletes leave tombstones. They do while a peer is importing, and always if
// the cluster has no more peers than this number.
func (m *Map) KeepsTombstones(peers int) bool {
	return len(m.Peers) <= peers || slices.ContainsFunc(m.Peers, func(p Peer) bool { return p.Importing })
}

// WantedCopies returns how many copies each partition should have. This is R, or the number of peers if there
// are fewer. Peers that are leaving do not count; peers that are down do.
func (m *Map) WantedCopies() int {
	n := 0
	for _, p := range m.Peers {
		if p.State != Leaving {
			n++
		}
	}
	return min(m.Settings.Replicas, n)
}

// Settled reports whether every partition is settled and no peer is importing or leaving.
func (m *Map) Settled() bool {
	for _, p := range m.Peers {
		if p.Importing || p.State == Leaving {
			return false
		}
	}
	for i := range m.Table {
		if !m.Table[i].Settled() {
			return false
		}
	}
	return true
}

// HasCopies reports whether node is in any in-sync set or target.
func (m *Map) HasCopies(node NodeID) bool {
	for i := range m.Table {
		if m.Table[i].HasCopy(node) {
			return true
		}
	}
	return false
}

// IsSilent reports whether the peer does not answer at present, or has left the map.
func (m *Map) IsSilent(id NodeID) bool {
	p, ok := m.Peer(id)
	return !ok || p.State == Down || p.State == Replaced || p.Silent
}

// OnlyCopyOn returns the partitions whose acknowledged writes only that peer has. All other nodes in their
// in-sync sets, if there are any, were removed and do not answer.
func (m *Map) OnlyCopyOn(id NodeID) []ID {
	lost := make(map[NodeID]bool)
	for _, p := range m.Peers {
		lost[p.ID] = p.ID == id || p.Silent
	}
	var only []ID
	for i := range m.Table {
		in := m.Table[i].InSync
		if slices.Contains(in, id) && !slices.ContainsFunc(in, func(id NodeID) bool { return !lost[id] }) {
			only = append(only, ID(i))
		}
	}
	return only
}

// Change is a proposed new primary and in-sync set of one partition. It has an effect only if the partition's
// epoch is still Epoch.
type Change struct {
	Partition ID       `json:"Partition"`
	Epoch     Epoch    `json:"Epoch"`
	Primary   NodeID   `json:"Primary"`
	InSync    []NodeID `json:"InSync"`  // ascending
	NewTerm   bool     `json:"NewTerm"` // begin a new term even if the primary stays
	// Decline: the primary of a Row.Unclean has no complete replica, so the next former one is asked.
	Decline bool `json:"Decline,omitempty"`
}
