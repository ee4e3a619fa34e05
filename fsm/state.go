package fsm

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
)

// State is everything that the log has decided. Every node applies the same commands to it in the same order,
// so all of them get the same State. A snapshot is the State as JSON, the same bytes on every node.
//
// Map is edited in place, except for the slices in the rows of its table, which copies of the table share.
type State struct {
	Map *partition.Map `json:"Map"` // nil until the cluster has its first node
	// Last is each peer's last command. Where there is none yet, only the incarnation is set.
	Last map[partition.NodeID]lastCommand `json:"Last"`
	// Barred holds the join ids that were aborted, ascending, 8 bytes for each.
	Barred []uint64 `json:"Barred"`
	// Gone holds the ids of the peers that were dropped, ascending, 8 bytes for each. They are not reused. So
	// a late AddPeer cannot bring a peer back, and each dropped peer can be told that it is out.
	Gone []partition.NodeID `json:"Gone"`
	// History has the last events. Snapshots of older releases have none.
	History []Event `json:"History,omitempty"`
}

// lastCommand is the last command of one proposer, and its result.
type lastCommand struct {
	Incarnation partition.Incarnation `json:"Incarnation"`
	Number      uint64                `json:"Number"`
	Result      Refusal               `json:"Result"` // 0: carried out
}

// apply carries a command out, or returns why it was refused. It keeps the result as the proposer's last one.
// A command leaves no trace if it is void, or if its proposer is not a peer or not in that incarnation.
func (s *State) apply(h header, c command) Refusal {
	old, isLegacy := c.(legacyCommand)
	if isLegacy {
		c = old.command
	}
	if b, ok := c.(*bootstrap); ok && s.Map == nil {
		return s.bootstrap(h, b)
	}
	if s.Map == nil {
		return ErrUnknownPeer
	}
	p, ok := s.Map.Peer(h.Proposer)
	_, isPeerUp := c.(*peerUp)
	switch {
	case !ok:
		return ErrUnknownPeer
	case h.Incarnation < p.Incarnation, h.Incarnation > p.Incarnation && !isPeerUp:
		return ErrStale
	case !h.after(s.Last[h.Proposer]):
		return ErrVoid
	}
	e := &edit{State: s, header: h, version: s.Map.Version + 1, legacy: isLegacy}
	result := ErrNotUpgraded
	if s.Map.Level >= requiredLevel(c) {
		result = c.apply(e)
	}
	s.Last[h.Proposer] = lastCommand{h.Incarnation, h.Number, result}
	if e.changed {
		e.finish()
	}
	return result
}

func (s *State) isGone(id partition.NodeID) bool {
	_, ok := slices.BinarySearch(s.Gone, id)
	return ok
}

// peerIndex finds a peer, or the place where it would be.
func peerIndex(peers []partition.Peer, id partition.NodeID) (int, bool) {
	return slices.BinarySearchFunc(peers, id, func(p partition.Peer, id partition.NodeID) int {
		return cmp.Compare(p.ID, id)
	})
}

func insertSorted[T cmp.Ordered](ids []T, id T) []T {
	i, ok := slices.BinarySearch(ids, id)
	if ok {
		return ids
	}
	return slices.Insert(ids, i, id)
}
