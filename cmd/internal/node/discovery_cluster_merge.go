package node

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// How two clusters merge.
//
// A node that is cut off may bootstrap a second cluster, if it has no --join or only a partial list. When the node
// discovers the older cluster, it stops serving, redirects its peers there, and finally joins with its own data. If that
// could lose or mix up keys, the nodes wait for an operator instead (checkAutomaticJoin, join_conflicts.go).
//
// To let two such clusters find each other, every node keeps calling its --join contacts that are outside its cluster.
// Such a call is an invitation: it means that both nodes belong in the older of their two clusters.

// redirect tells a peer of the newer of two merging clusters to join the older cluster.
type redirect struct {
	from    partition.ClusterID // the newer cluster; a node that has already left it ignores the redirect
	address string              // the address of a node in the older cluster
}

// inviteContacts calls the --join contacts that are outside this node's cluster, so that two clusters that should be
// one can find each other and merge.
func (d *discovery) inviteContacts(ctx context.Context) {
	mbr := d.node.membership()
	m := mbr.Raft.Map()
	if m == nil || d.node.changes.isHeld() {
		// An operator may be moving the node to another cluster, to which the old contacts must not be invited.
		return
	}

	missing := make(map[string][]string) // each contact's resolved addresses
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
			d.memberContacts[contact] = m.Version // the contact is another address of a peer
		}
	}
}

// redirectPeers tells the other peers to join the cluster at address. It reports whether any live peer remains.
func redirectPeers(ctx context.Context, mbr *member.Member, address string) bool {
	if mbr.HasEnded() {
		return false // the peers would reject this node's redirect
	}

	remaining := false
	for _, p := range mbr.Peers.Others() {
		if mbr.Raft.Map().IsDown(p.ID) {
			continue
		}

		remaining = true
		rpcCtx, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
		_, err := mbr.JoinRPC.Call(rpcCtx, p.Address, joinrpc.Request{Kind: joinrpc.Follow, Cluster: mbr.Record.Cluster, Contact: address})
		cancel()
		if err != nil {
			mbr.Log.Debug("cannot redirect a peer to another cluster", "peer", p.Name, "error", err)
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

	d.node.gate.apply(redirected, remedy.Advisef("this node's cluster is merging into an older one, at %s", r.address))
	for d.life().is(searchRedirected) {
		d.join(ctx, r.address)
		select {
		case r = <-d.redirects:
		case <-time.After(discoveryInterval):
			d.endRedirectIfGone(ctx, r)
		case <-ctx.Done():
			return
		}
	}
}

// endRedirectIfGone lets a node that has not left its cluster serve again if the older cluster is gone. The node that
// sent the redirect does the same, and repeats the redirect if that cluster returns.
func (d *discovery) endRedirectIfGone(ctx context.Context, r redirect) {
	mbr := d.node.membership()
	if mbr.Record.Cluster != r.from {
		return
	}
	if res := mbr.JoinRPC.InfoAll(ctx, []string{r.address}, joinrpc.Request{})[r.address]; res.Info == nil {
		d.node.gate.apply(placed, nil)
	}
}

// checkAutomaticJoin refuses a join that no operator has asked for, in two cases in which the node's cluster has keys:
//
//   - The cluster has several nodes. They join one by one, so a conflict at a later node would leave the merge half done.
//   - The node has no --join, so only its name and address tie it to the cluster at address. It may be a stranger.
//     But if that cluster lists the node as still importing, the node only completes an interrupted join.
func checkAutomaticJoin(ctx context.Context, cfg *Config, mbr *member.Member, target *joinrpc.Info, address string) error {
	former, isListed := cfg.formerSelf(mbr.JoinRPC.Address, target)
	standalone := mbr.IsStandalone()
	if standalone && (len(cfg.Join) > 0 || cfg.IsScratch() || (isListed && former.Importing)) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, discoveryJoinTimeout)
	defer cancel()
	switch {
	case isEmpty(ctx, mbr, 0):
		return nil
	case standalone:
		return &keysError{error: conflictf("the cluster at %s lists this node as a member, but this node has keys from outside that cluster, "+
			"so it does not join by itself; to join without those keys, %s; to merge the keys: %s; "+
			"if this node does not belong there, run %s against that cluster",
			address, remedy.Inspect.As("stop this node, move its data directory aside, and start it again"),
			remedy.Join.As("dht join --addr THIS_NODE "+shell.Quote(address), "", address), remedy.Forget.Command(cfg.Name))}
	}
	return &keysError{error: conflictf("this node is in a second cluster beside the older one at %s, and has stopped serving; "+
		"the second cluster has keys and several nodes, so it does not merge by itself; to merge it, run for each of its nodes: %s",
		address, remedy.Join.As("dht join --addr NODE "+shell.Quote(address), "", address))}
}
