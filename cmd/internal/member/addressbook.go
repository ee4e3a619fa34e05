package member

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"pipelinedht/partition"
)

// AddressBook holds the latest known addresses of a cluster's peers. A restarted node has no partition map until it
// finds a leader, but needs addresses to find one. The book is therefore seeded from the node's stored Raft log.
type AddressBook struct {
	self      partition.Peer
	agreedMap func() *partition.Map // nil while there is no map
	// lastHandshake returns what a peer reported about itself when it last connected.
	lastHandshake func(partition.NodeID) (address string, inc partition.Incarnation, ok bool)

	mu      sync.Mutex
	entries map[partition.NodeID]partition.Peer
}

// add records the peers' addresses. It keeps an existing entry that is from a later start (incarnation) of the same
// peer.
func (b *AddressBook) add(peers []partition.Peer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, peer := range peers {
		if peer.Incarnation >= b.entries[peer.ID].Incarnation {
			b.entries[peer.ID] = peer
		}
	}
}

// syncWithMap replaces all entries with the peers of a current map. It drops even entries with a higher incarnation,
// which may come from a cloned node that the cluster never admitted.
func (b *AddressBook) syncWithMap(m *partition.Map) {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.entries)
	for _, peer := range m.Peers {
		b.entries[peer.ID] = peer
	}
}

// addressOf resolves a peer for the transport. If the map and the book differ, the higher incarnation wins.
func (b *AddressBook) addressOf(id partition.NodeID) (address string, inc partition.Incarnation, ok bool) {
	b.mu.Lock()
	peer, ok := b.entries[id]
	b.mu.Unlock()
	if m := b.agreedMap(); m != nil {
		if mapped, known := m.Peer(id); known && (!ok || mapped.Incarnation >= peer.Incarnation) {
			return mapped.Address, mapped.Incarnation, true
		}
	}
	return peer.Address, peer.Incarnation, ok
}

// Locate returns the peers with their latest addresses, from the map, the book or their last handshake.
func (b *AddressBook) Locate(peers []partition.Peer) []partition.Peer {
	peers = slices.Clone(peers)
	for i := range peers {
		peer := &peers[i]
		if address, inc, ok := b.addressOf(peer.ID); ok {
			peer.Address, peer.Incarnation = address, inc
		}
		if address, inc, ok := b.lastHandshake(peer.ID); ok && inc > peer.Incarnation {
			peer.Address, peer.Incarnation = address, inc
		}
		if peer.ID == b.self.ID {
			peer.Address, peer.Incarnation = b.self.Address, b.self.Incarnation
		}
	}
	return peers
}

// All returns all peers: those of the map or, while there is none, those in the book.
func (b *AddressBook) All() []partition.Peer {
	if m := b.agreedMap(); m != nil {
		return b.Locate(m.Peers)
	}
	return b.listEntries()
}

func (b *AddressBook) listEntries() []partition.Peer {
	b.mu.Lock()
	known := slices.Collect(maps.Values(b.entries))
	b.mu.Unlock()
	return b.Locate(known)
}

// Others returns all peers but this node; those that are down or leaving come last.
func (b *AddressBook) Others() []partition.Peer {
	others := slices.DeleteFunc(b.All(), func(peer partition.Peer) bool { return peer.ID == b.self.ID })
	slices.SortStableFunc(others, func(a, b partition.Peer) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Name, b.Name))
	})
	return others
}

// Active returns the other peers that are neither down nor leaving.
func (b *AddressBook) Active() []partition.Peer {
	return slices.DeleteFunc(b.Others(), func(peer partition.Peer) bool { return peer.State != partition.Active })
}
