package member

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"pipelinedht/partition"
)

// AddressBook knows where the other peers of one cluster are, as last heard. The map has their addresses, too. But
// a node that starts again has no map until it hears a leader, and it can only find a leader by an address.
// So the book begins with the map in the node's own log.
type AddressBook struct {
	self      partition.Peer
	agreedMap func() *partition.Map // the present map; nil while there is none
	// lastHandshake returns what a peer said of itself when it connected last.
	lastHandshake func(partition.NodeID) (address string, inc partition.Incarnation, ok bool)

	mu      sync.Mutex
	entries map[partition.NodeID]partition.Peer
}

// add notes the peers. If the book has a peer from a later start, that entry stays.
func (p *AddressBook) add(peers []partition.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range peers {
		if peer.Incarnation >= p.entries[peer.ID].Incarnation {
			p.entries[peer.ID] = peer
		}
	}
}

// syncWithMap adds the peers of the map, and deletes all others.
func (p *AddressBook) syncWithMap(m *partition.Map) {
	p.add(m.Peers)
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.entries, func(id partition.NodeID, _ partition.Peer) bool { return !m.HasPeer(id) })
}

// addressOf tells the transport where a peer is. Of the map and the book, the later start counts.
func (p *AddressBook) addressOf(id partition.NodeID) (address string, inc partition.Incarnation, ok bool) {
	p.mu.Lock()
	peer, ok := p.entries[id]
	p.mu.Unlock()
	if m := p.agreedMap(); m != nil {
		if mapped, known := m.Peer(id); known && (!ok || mapped.Incarnation >= peer.Incarnation) {
			return mapped.Address, mapped.Incarnation, true
		}
	}
	return peer.Address, peer.Incarnation, ok
}

// Locate returns the peers with their latest addresses. These come from the map, from the book, or from what
// a peer said when it connected last.
func (p *AddressBook) Locate(peers []partition.Peer) []partition.Peer {
	peers = slices.Clone(peers)
	for i := range peers {
		peer := &peers[i]
		if address, inc, ok := p.addressOf(peer.ID); ok {
			peer.Address, peer.Incarnation = address, inc
		}
		if address, inc, ok := p.lastHandshake(peer.ID); ok && inc > peer.Incarnation {
			peer.Address, peer.Incarnation = address, inc
		}
		if peer.ID == p.self.ID {
			peer.Address, peer.Incarnation = p.self.Address, p.self.Incarnation
		}
	}
	return peers
}

// All returns all peers: those of the map or, while there is none, those in the book.
func (p *AddressBook) All() []partition.Peer {
	if m := p.agreedMap(); m != nil {
		return p.Locate(m.Peers)
	}
	return p.listEntries()
}

func (p *AddressBook) listEntries() []partition.Peer {
	p.mu.Lock()
	known := slices.Collect(maps.Values(p.entries))
	p.mu.Unlock()
	return p.Locate(known)
}

// Others returns all peers but this node; those that are down or leaving come last.
func (p *AddressBook) Others() []partition.Peer {
	others := slices.DeleteFunc(p.All(), func(peer partition.Peer) bool { return peer.ID == p.self.ID })
	slices.SortStableFunc(others, func(a, b partition.Peer) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Name, b.Name))
	})
	return others
}

// Active returns the other peers that are worth asking. These are neither down nor leaving.
func (p *AddressBook) Active() []partition.Peer {
	return slices.DeleteFunc(p.Others(), func(peer partition.Peer) bool { return peer.State != partition.Active })
}
