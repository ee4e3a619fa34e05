package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

// How a node that restarts empty finds the cluster that still has it as a peer. It has a new ID and remembers
// nothing, so the cluster must find it: members keep calling a peer that is down (see package member).
//
//	0 s            The node starts without peers and without --join. Requests are held.
//	               A member calls. The node records the caller's address.
//	holdDuration   The node calls back. If that cluster has a peer with its name and address, it claims the node.
//	                 claimed       the node joins, and that cluster serves the held requests
//	                 not claimed   the node bootstraps a cluster, and serves them itself
//	later          A late claim stops the node from serving. It joins, unless it has keys by then.
//
// The node decides only after holdDuration, even if the call comes at once. So an operator who starts it and tells
// it to join or leave does not race with the call, and two clusters that both claim it are both heard.
//
// No cluster claims a node that has left it, was forgotten, has another --cluster name, or has formed a cluster with
// other nodes. A node with --port 0 does not wait for a call.
//
// A node with keys may instead be a stranger that has a member's name and address, so it waits for an operator
// (checkAutomaticJoin).
//
// This is part of discovery, and works the same for a node with --join that would bootstrap. Such a node refuses
// requests instead of holding them, because it may wait for its contacts indefinitely. Only a node that does not wait for them
// (skipsFounderWait) holds requests, until its first poll.

const (
	// holdDuration is how long a node without peers waits for a call from its former cluster. Members call about four times in
	// that period.
	holdDuration = time.Second
	// holdTimeout is how long requests wait for a rejoin, which may need an election. Then they are refused.
	holdTimeout = 10 * time.Second
	// maxCallers bounds discovery.callers, because any program can connect and name an address.
	maxCallers = 16
)

// caller is a node of another cluster that has called this one.
type caller struct {
	lastCall time.Time
	// invites is true if the caller has this node in its --join. Otherwise it is looking for a former peer.
	invites bool
	// claim is the caller's cluster if that cluster lists this node as a peer, and otherwise 0. A caller with a claim
	// is remembered until its cluster drops this node, or its process is gone.
	claim partition.ClusterID
}

// begin chooses the first state of the search, before the node serves. A node without peers that expects to serve its own
// cluster holds client requests while it waits for a former cluster to call. It does so even if it has keys, because its disk
// may be an image from before its first join.
func (d *discovery) begin(ctx context.Context, mbr *member.Member) {
	cfg := d.node.cfg
	isNewPort := cfg.Port == 0 && cfg.Listener == nil && cfg.Advertise == "" // no cluster knows a port that was just picked
	switch {
	case d.hasJoinFlag():
		if d.skipsFounderWait(mbr) && len(mbr.Peers.Others()) == 0 {
			// Tell rivals at once. Otherwise two such nodes that start together would both serve after their first poll.
			d.update(func(st *discoveryStatus) { st.bootstraps, st.knowsCluster = true, true })
			d.beginListening(ctx)
		}
	case cfg.NewAddress || !d.life().is(claimable):
		d.node.gate.apply(placed, nil)
	case isNewPort || len(mbr.Peers.Others()) > 0:
		d.node.gate.apply(bootstrapped, nil)
	default:
		d.beginListening(ctx)
	}
}

// beginListening holds requests until the search moves on, holdTimeout has passed, or ctx is done.
func (d *discovery) beginListening(ctx context.Context) {
	d.node.gate.apply(listeningBegan, remedy.Advisef("this node has just started, and is waiting to see whether a cluster still lists it as a member"))
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	context.AfterFunc(ctx, func() {
		defer cancel()
		d.endListening()
	})
}

func (d *discovery) endListening() {
	d.node.gate.update(func(l life) life { return l.after(listeningEnded, l.search.reason) })
}

func (d *discovery) hasJoinFlag() bool { return len(d.node.cfg.Join) > 0 }

// recordCaller records a node that is looking for a former peer here, or invites this node. Without --join an
// invitation is ignored, because it would bring back a node that has left.
func (d *discovery) recordCaller(address string, invites bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	c, known := d.callers[address]
	isIgnored := invites && !d.hasJoinFlag()
	isAtLimit := !known && len(d.callers) == maxCallers
	if d.life().is(searchDone) || address == "" || isIgnored || isAtLimit {
		return
	}

	d.callers[address] = caller{lastCall: time.Now(), invites: invites || c.invites, claim: c.claim}
	if !known && d.life().is(searchBootstrapped|searchMerging) {
		select {
		case d.newCaller <- struct{}{}:
		default:
		}
	}
}

func (d *discovery) recentCallers() map[string]caller {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.callers, func(_ string, c caller) bool { return c.claim == 0 && time.Since(c.lastCall) > bootstrapDelay })
	return maps.Clone(d.callers)
}

func (d *discovery) setClaim(address string, claim partition.ClusterID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if c, known := d.callers[address]; known {
		c.claim = claim
		d.callers[address] = c
	}
}

// addCallers updates the poll result with the responses of the nodes that recently called this node. Their clusters may
// list this node as a peer, or invite it to join.
func (d *discovery) addCallers(found *pollResult, mbr *member.Member, callers map[string]caller, results map[string]joinrpc.InfoResult) {
	waiting := d.life().is(searchListening | searchWaiting)
	claimants := make(map[partition.ClusterID]string) // an address in each cluster
	for address, c := range callers {
		res := results[address]
		claim := partition.ClusterID(0)
		switch {
		case res.Info == nil:
			found.blocker = remedy.Advisef("a node at %s expects a member of its cluster at this address, but %s", address,
				remedy.Inspect.As("this node cannot reach that node"))
			found.needsOperator = true
			if !isNotListening(res.Err) {
				claim = c.claim
			}
		case res.Info.Cluster == mbr.Record.Cluster, d.isAbandoned(res.Info):
		case d.isClaimedBy(mbr, res.Info):
			claim = res.Info.Cluster
			claimants[res.Info.Cluster] = address
			found.addCandidate(address, res.Info)
		case slices.Contains(res.Info.Recovered, c.claim) && !res.Info.Discovering:
			// The caller has survived this node's former cluster, and was recovered. Joining it automatically could
			// split the data, because an operator may still join it to another survivor.
			claim = c.claim
			found.blocker = remedy.Advisef("this node's cluster was recovered at %s: when all survivors have joined each other, %s", address,
				remedy.Join.As("run dht join for this node too", "", address))
			found.needsOperator = true
		case res.Err != nil:
			found.blocker = remedy.Advisef("a node at %s expects a member of its cluster at this address, but that node is still starting", address)
		case res.Info.Settings.Name != mbr.Record.Settings.Name: // --cluster keeps this node out on purpose
		case c.invites && (waiting || res.Info.Cluster < mbr.Record.Cluster):
			d.addUnlessRecovering(found, mbr, address, res.Info)
		}

		d.setClaim(address, claim)
		found.claimed = found.claimed || claim != 0
	}

	if len(claimants) > 1 && !d.hasJoinFlag() {
		found.cluster = nil
		found.needsOperator = true
		found.blocker = remedy.Advisef("several clusters list this node as a member, at %v: %s",
			slices.Sorted(maps.Values(claimants)), remedy.Join.As("choose one with dht join"))
	}
}

// isClaimedBy reports whether a cluster lists this node as a peer. A leaving peer counts only with --join, because an
// operator has removed it deliberately.
func (d *discovery) isClaimedBy(mbr *member.Member, info *joinrpc.Info) bool {
	p, found := d.node.cfg.formerSelf(d.node.address, info)
	if !found || slices.Contains(d.node.state().FailedJoins, p.ID) {
		return false
	}
	name := mbr.Record.Settings.Name
	return (p.State != partition.Leaving || d.hasJoinFlag()) && (name == "" || name == info.Settings.Name)
}

// formerSelf returns the peer of a cluster that has this node's name and address.
func (c Config) formerSelf(address string, info *joinrpc.Info) (partition.Peer, bool) {
	m := partition.Map{Peers: info.Peers}
	p, found := m.PeerNamed(c.Name)
	return p, found && p.Address == address
}

// hasOperatorJoinedPeer reports whether an operator has joined another node to this node's cluster. The cluster is then
// intentional, and an automatic rejoin would wrongly move that other node too.
func hasOperatorJoinedPeer(ctx context.Context, mbr *member.Member) bool {
	var addresses []string
	for _, p := range mbr.Peers.Active() {
		addresses = append(addresses, p.Address)
	}
	for _, res := range mbr.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{}) {
		if res.Err == nil && res.Info.Cluster == mbr.Record.Cluster && !res.Info.Follows {
			return true
		}
	}
	return false
}
