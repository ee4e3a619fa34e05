package partition

import (
	"fmt"
	"slices"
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
