package node

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// How two clusters merge.
//
// A node that is cut off for longer than bootstrapDelay may bootstrap a second cluster. When it discovers the first
// one, it stops being ready. It redirects the nodes that have joined it meanwhile, and then follows with its data.
//
// So that the two find each other, every node keeps calling those contacts of its --join that are not in its
// cluster. Such a call is an invitation: it says that both nodes belong in one cluster, the older one.

// redirect tells a peer of the second cluster to join the first one.
type redirect struct {
	from    partition.ClusterID // the second cluster; a node that is no longer in it ignores the redirect
	address string              // of a node of the first cluster
}

// inviteContacts calls the contacts that are not in this node's cluster.
func (d *discovery) inviteContacts(ctx context.Context) {
	mbr := d.node.membership()
	m := mbr.Raft.Map()
	if m == nil || d.node.changes.isHeld() {
		return // during a change, mbr may be the cluster that an operator has chosen, while the contacts are the old ones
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

// redirectPeers tells the other peers to join the cluster at address. It reports whether any live peer remains.
func redirectPeers(ctx context.Context, mbr *member.Member, address string) bool {
	if mbr.HasEnded() {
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

// followRedirect retries until the node has joined the cluster that it was redirected to. Between its leave and its
// join the node is standalone, and refuses clients like one that has just started.
func (d *discovery) followRedirect(ctx context.Context, r redirect) {
	if d.node.membership().Record.Cluster != r.from {
		return
	}

	d.update(func(st *discoveryStatus) {
		st.state = stateRedirected
		st.reason = "this node's cluster is merging into an older one, at " + r.address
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
