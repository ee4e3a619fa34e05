package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// How a node that restarts empty finds the cluster that still counts on it. It has a new id and remembers
// nothing, so the cluster must find it: members keep calling a peer that is down (member.callMissing).
//
//	0 s       The node starts without data and without --join. Clients wait at the hold.
//	          A member calls. The node records the caller's address.
//	holdTime  The node calls back. If that cluster has a peer with its name and address, it claims the node.
//	            claimed      the node joins, and the waiting clients are served by that cluster
//	            not claimed  the node bootstraps a cluster, and serves them itself
//	later     A claim that comes late stops the node from serving. It joins with what was written meanwhile.
//
// The node decides only after holdTime, even if the call comes at once. So an operator who starts it and tells
// it to join or leave does not race with the call, and two clusters that both claim it are both heard.
//
// This is part of the search, and works the same for a node with --join that would bootstrap a cluster. Such
// a node has no hold: it refuses clients, for it may wait for its contacts for any length of time.

const (
	// holdTime is how long an empty node listens for its former cluster. Members call it about four times in
	// that time. In older releases only Raft's leader does, after a backoff of 560 ms at most.
	holdTime = time.Second
	// maxHoldTime is how long clients wait for a rejoin, which may need an election. Then they are refused.
	maxHoldTime = 10 * time.Second
	// maxCallers bounds search.callers, because any program can connect and name an address.
	maxCallers = 16
)

// caller is a node of another cluster that has called here.
type caller struct {
	last time.Time
	// invites is true if the node was told to join this one. Otherwise it looks for a former peer here.
	invites bool
	// claim is the caller's cluster, once that is known to count on this node. Such a caller is remembered
	// until it says otherwise, or its process is gone.
	claim partition.ClusterID
}

// expectClaims sets where the search of a node without --join begins. It runs before the node serves.
func (s *search) expectClaims() error {
	n := s.node
	r := n.savedState().Membership
	if s.hasJoinFlag() || !isUnplaced(r) {
		return nil
	}
	copies, err := n.store.Replicas(r.Generation)
	if err != nil {
		return fmt.Errorf("list the replicas: %w", err)
	}
	s.state = searchFounder
	for _, c := range copies {
		if c.Position.Last.Seq > 0 {
			return nil
		}
	}
	if n.cfg.Port == 0 && n.cfg.Listener == nil && n.cfg.Advertise == "" {
		return nil // no cluster knows a port that was just picked
	}
	s.state, s.why = searchWaiting, "this node has started empty, and listens for a cluster that counts on it"
	s.hold, s.release = context.WithTimeout(n.ctx, maxHoldTime)
	return nil
}

// isUnplaced reports whether a node is in a cluster of its own making only because it knew of no other.
func isUnplaced(r member.Record) bool { return r.Bootstrap != nil && !r.Bootstrap.Left && !r.Ordered }

func (s *search) hasJoinFlag() bool { return len(s.node.cfg.Join) > 0 }

func (s *search) isHolding() bool { return s.hold.Err() == nil }

// awaitHold waits until clients are no longer held. The error is partition.ErrUnavailable if ctx ends first.
func (s *search) awaitHold(ctx context.Context) error {
	if !s.isHolding() {
		return nil
	}
	select {
	case <-s.hold.Done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %s", partition.ErrUnavailable, s.reason())
	}
}

// noteCaller notes that a node at an address looks for a former peer here, or invites this node. Without
// --join an invitation does not count, because it would fetch back a node that has left.
func (s *search) noteCaller(address string, invites bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, known := s.callers[address]
	if s.state == searchOver || address == "" || invites && !s.hasJoinFlag() || !known && len(s.callers) == maxCallers {
		return
	}
	s.callers[address] = caller{last: time.Now(), invites: invites || c.invites, claim: c.claim}
	if !known && s.state == searchFounder {
		select {
		case s.called <- struct{}{}:
		default:
		}
	}
}

func (s *search) recentCallers() map[string]caller {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.callers, func(_ string, c caller) bool { return c.claim == 0 && time.Since(c.last) > quietTime })
	return maps.Clone(s.callers)
}

func (s *search) setClaim(address string, claim partition.ClusterID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, known := s.callers[address]; known {
		c.claim = claim
		s.callers[address] = c
	}
}

// addCallers adds to a view what the callers have said when they were called back.
func (s *search) addCallers(v *view, ms *member.Member, callers map[string]caller, heard map[string]joinrpc.InfoResult) {
	waiting := s.now().state == searchWaiting
	claimants := make(map[partition.ClusterID]string) // an address in each cluster
	for address, c := range callers {
		h, claim := heard[address], partition.ClusterID(0)
		switch {
		case h.Info == nil:
			v.obstacle, v.refused = fmt.Sprintf("a node at %s looks for a peer here, but this node cannot reach it", address), true
			if !isAbsent(h.Err) {
				claim = c.claim
			}
		case h.Info.Cluster == ms.Record.Cluster, s.hasGivenUp(h.Info):
		case s.isClaimedBy(ms, h.Info):
			claim, claimants[h.Info.Cluster] = h.Info.Cluster, address
			v.add(address, h.Info)
		case slices.Contains(h.Info.Recovered, c.claim) && !h.Info.Discovering:
			// Joining by itself could split the data: the survivor may yet be told to join another one.
			claim = c.claim
			v.obstacle, v.refused = fmt.Sprintf("this node's cluster was recovered at %s: when all survivors have joined each other, "+
				"run dht join for this node too", address), true
		case h.Err != nil:
			v.obstacle = fmt.Sprintf("a node at %s looks for a peer here, and is still starting", address)
		case h.Info.Settings.Name != ms.Record.Settings.Name: // this node is not part of it, on purpose
		case c.invites && (waiting || h.Info.Cluster < ms.Record.Cluster):
			v.add(address, h.Info)
		}
		s.setClaim(address, claim)
		v.claimed = v.claimed || claim != 0
	}
	if len(claimants) > 1 && !s.hasJoinFlag() {
		v.cluster, v.refused = nil, true
		v.obstacle = fmt.Sprintf("several clusters count on this node, at %v: choose one with dht join", slices.Sorted(maps.Values(claimants)))
	}
}

// isClaimedBy reports whether a cluster counts on this node. A peer that is leaving was told to leave, or was
// forgotten, so only --join brings it back.
func (s *search) isClaimedBy(ms *member.Member, info *joinrpc.Info) bool {
	p, found := s.node.cfg.formerSelf(s.node.address, info)
	name := ms.Record.Settings.Name
	return found && (p.State != partition.Leaving || s.hasJoinFlag()) && (name == "" || name == info.Settings.Name)
}

// formerSelf returns the peer of a cluster that has this node's name and address.
func (c Config) formerSelf(address string, info *joinrpc.Info) (partition.Peer, bool) {
	m := partition.Map{Peers: info.Peers}
	p, found := m.PeerNamed(c.Name)
	return p, found && p.Address == address
}

// hasOrderedPeer reports whether an operator has joined another node to this one. Their cluster then exists on
// purpose. If this node rejoined its former cluster, it would take that node along.
func hasOrderedPeer(ctx context.Context, ms *member.Member) bool {
	var addresses []string
	for _, p := range ms.Peers.Active() {
		addresses = append(addresses, p.Address)
	}
	for _, h := range ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{}) {
		if h.Err == nil && h.Info.Cluster == ms.Record.Cluster && !h.Info.Follows {
			return true
		}
	}
	return false
}
