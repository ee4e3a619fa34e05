package node

import (
	"net"
	"slices"

	"pipelinedht/partition"
)

// servedRing is Ring for clients. It is nil while the node looks for its cluster, because a client that learned the ID
// of the node's own empty one would expect that from then on.
func (n *Node) servedRing() *partition.Map {
	m := n.Ring()
	isAlone := m != nil && len(m.Peers) == 1 // cheaper than the reason, and this is on the request path
	if isAlone && n.discovery.refusalReason(n.membership()) != "" {
		return nil
	}
	return m
}

// browserHosts returns the names by which browsers may call the node, besides those in servedRing. Its own is among
// them, so that its console opens while there is no ring.
func (n *Node) browserHosts() []string {
	host, _, _ := net.SplitHostPort(n.port.address)
	return append(slices.Clone(n.cfg.BrowserHosts), host)
}
