package partition

import (
	"fmt"
	"slices"
)

// PeerState is the cluster's view of a peer. Only status and placement use it; safety does not depend on it.
type PeerState uint8

const (
	// Active: the peer responds to heartbeats.
	Active PeerState = iota
	// Down: the Raft leader has missed the peer's heartbeats. It keeps its replicas for a while.
	Down
	// Replaced: the peer was down for longer than --replace-after. Placement ignores it until it comes back.
	Replaced
	// Leaving: the peer was removed. It stays in the map until it holds no replica.
	Leaving
)

// String returns the name used in JSON, which is part of the stored format. dht status displays different names.
func (s PeerState) String() string { return peerStates[s] }

var peerStates = [...]string{Active: "active", Down: "down", Replaced: "replaced", Leaving: "leaving"}

// MarshalText encodes the state as its name.
func (s PeerState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the output of MarshalText.
func (s *PeerState) UnmarshalText(text []byte) error {
	i := slices.Index(peerStates[:], string(text))
	if i < 0 {
		return fmt.Errorf("peer state %q is none of %q", text, peerStates)
	}
	*s = PeerState(i)
	return nil
}

// Peer is a node in the map.
type Peer struct {
	ID          NodeID      `json:"id"`
	Name        string      `json:"name"`
	Address     string      `json:"address"` // host:port
	Incarnation Incarnation `json:"incarnation"`
	Level       Level       `json:"level"` // feature level of the peer's release
	State       PeerState   `json:"state"`
	Importing   bool        `json:"importing,omitempty"` // the data that it joined with is still being imported
	JoinID      uint64      `json:"join_id,omitempty"`   // ID of the join that added the peer; 0 for the first peer
	UpAt        RingVersion `json:"up_at"`               // ring version of its last start ("peer up", AddPeer or bootstrap)
	// MarkedDown marks a Leaving peer as down. If it has the only replica of a partition, the cluster waits until it
	// returns or an operator gives the data up.
	MarkedDown bool `json:"silent,omitempty"`
	// Zone is the peer's failure domain, such as a rack or a data centre; "" if it has reported none.
	Zone string `json:"zone,omitempty"`
	// Weight is the peer's share of replicas and primaries, relative to the other peers. Zero means the default weight
	// of 1.
	Weight int `json:"weight,omitempty"`
	// Limit is the number of replicas that the peer has space for. It applies only if Limited is set; see Map.LimitOf.
	Limit   int  `json:"limit,omitempty"`
	Limited bool `json:"limited,omitempty"`
	// Forgotten marks a Leaving peer that was removed by force. Such a removal cannot be cancelled.
	Forgotten bool `json:"forgotten,omitempty"`
	// AllowsFewUp marks a Leaving peer whose leave does not wait for more replicas than there are active peers: a scratch
	// node (one in memory on localhost, without --join), or a joiner that backs out.
	AllowsFewUp bool `json:"scratch,omitempty"`
	// BringsKeys marks an Importing peer that has keys which the cluster may lack. See Map.AwaitedImporter.
	BringsKeys bool `json:"brings_keys,omitempty"`
}

// Without returns a copy of the map that lacks a peer, for counting the remaining peers. Its rows are unchanged.
func (m *Map) Without(id NodeID) *Map {
	rest := *m
	rest.Peers = slices.DeleteFunc(slices.Clone(m.Peers), func(p Peer) bool { return p.ID == id })
	return &rest
}

// MaxWeight is the highest Peer.Weight.
const MaxWeight = 1000

// Shares returns the peer's weight, from 1 to MaxWeight.
func (p Peer) Shares() int { return max(1, p.Weight) }
