package node

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// redirect tells the peers of a second cluster to join the first one.
type redirect struct {
	from    partition.ClusterID // the second cluster; in another one the order is void
	address string              // of a node of the first cluster
}

// inviteContacts calls the contacts that are not in this node's cluster.
func (d *discovery) inviteContacts(ctx context.Context) {
	mbr := d.node.membership()
	m := mbr.Raft.Map()
	if m == nil || d.node.changes.isHeld() {
		return // during a change ms may already be where an operator has taken this node, while the contacts are the old ones
	}
	missing := make(map[string][]string) // the addresses behind each contact
	var all []string
	for _, c := range d.status().contacts {
		isPeer := slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return p.Address == c.Address })
		if !isPeer && d.memberContacts[c.Address] != m.Version {
			missing[c.Address] = d.node.cfg.resolveContact(ctx, c)
			all = append(all, missing[c.Address]...)
		}
	}
	results := mbr.JoinRPC.InfoAll(ctx, all, joinrpc.Request{Cluster: mbr.Record.Cluster, Invites: true})
	isElsewhere := func(address string) bool {
		res := results[address]
		return res.Err != nil || res.Info.Cluster != mbr.Record.Cluster
	}
	for contact, addresses := range missing {
		if !slices.ContainsFunc(addresses, isElsewhere) {
			d.memberContacts[contact] = m.Version // it is a peer, under another address
		}
	}
}

// redirectPeers tells the other peers of this cluster to join the cluster of the node at an address. It reports
// whether any of them is still here.
func redirectPeers(ctx context.Context, mbr *member.Member, address string) bool {
	if mbr.IsOver() {
		return false // the peers no longer listen to this node
	}
	remaining := false
	for _, p := range mbr.Peers.Others() {
		if mbr.Raft.Map().IsSilent(p.ID) {
			continue
		}
		remaining = true
		rpcCtx, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
		_, err := mbr.JoinRPC.Call(rpcCtx, p.Address, joinrpc.Request{Kind: joinrpc.Follow, Cluster: mbr.Record.Cluster, Contact: address})
		cancel()
		if err != nil {
			mbr.Log.Debug("redirect a peer to another cluster", "peer", p.Name, "error", err)
		}
	}
	return remaining
}

// followRedirect joins the cluster to which the founder of this one has sent its peers. In between, the node
// stands alone. It is then as little use to clients as a node that has just started.
func (d *discovery) followRedirect(ctx context.Context, r redirect) {
	if d.node.membership().Record.Cluster != r.from {
		return
	}
	d.update(func(st *discoveryStatus) {
		st.state, st.reason = stateRedirected, "this node's cluster is merging into an older one, at "+r.address
	})
	for d.status().state == stateRedirected {
		d.join(ctx, r.address)
		select {
		case r = <-d.redirects:
		case <-time.After(discoveryInterval):
		case <-ctx.Done():
			return
		}
	}
}
