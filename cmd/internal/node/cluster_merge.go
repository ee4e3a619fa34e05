package node

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// joinOrder tells the peers of a second cluster to join the first one.
type joinOrder struct {
	from    partition.ClusterID // the second cluster; in another one the order is void
	address string              // of a node of the first cluster
}

// inviteContacts calls the contacts that are not in this node's cluster.
func (s *search) inviteContacts(ctx context.Context) {
	ms := s.node.membership()
	m := ms.Raft.Map()
	if m == nil || s.node.isChanging() {
		return // during a change ms may already be where an operator has taken this node, while the contacts are the old ones
	}
	missing := make(map[string][]string) // the addresses behind each contact
	var all []string
	for _, c := range s.now().contacts {
		isPeer := slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return p.Address == c.Address })
		if !isPeer && s.members[c.Address] != m.Version {
			missing[c.Address] = s.node.cfg.addressesOf(ctx, c)
			all = append(all, missing[c.Address]...)
		}
	}
	heard := ms.JoinRPC.InfoAll(ctx, all, joinrpc.Request{Cluster: ms.Record.Cluster, Invites: true})
	isElsewhere := func(address string) bool {
		h := heard[address]
		return h.Err != nil || h.Info.Cluster != ms.Record.Cluster
	}
	for contact, addresses := range missing {
		if !slices.ContainsFunc(addresses, isElsewhere) {
			s.members[contact] = m.Version // it is a peer, under another address
		}
	}
}

// sendOthers tells the other peers of this cluster to join the cluster of the node at an address. It reports
// whether any of them is still here.
func sendOthers(ctx context.Context, ms *member.Member, address string) bool {
	if ms.IsOver() {
		return false // the peers no longer listen to this node
	}
	left := false
	for _, p := range ms.Peers.Others() {
		if ms.Raft.Map().IsSilent(p.ID) {
			continue
		}
		left = true
		asking, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
		_, err := ms.JoinRPC.Call(asking, p.Address, joinrpc.Request{Kind: joinrpc.Follow, Cluster: ms.Record.Cluster, Contact: address})
		cancel()
		if err != nil {
			ms.Log.Debug("redirect a peer to another cluster", "peer", p.Name, "error", err)
		}
	}
	return left
}

// followFounder joins the cluster to which the founder of this one has sent its peers. In between, the node
// stands alone. It is then as little use to clients as a node that has just started.
func (s *search) followFounder(ctx context.Context, order joinOrder) {
	if s.node.membership().Record.Cluster != order.from {
		return
	}
	s.change(func(now *standing) {
		now.state, now.why = searchFollower, "this node's cluster is merging into an older one, at "+order.address
	})
	for s.now().state == searchFollower {
		s.join(ctx, order.address)
		select {
		case order = <-s.orders:
		case <-time.After(searchInterval):
		case <-ctx.Done():
			return
		}
	}
}
