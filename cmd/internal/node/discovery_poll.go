package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
)

// view is what a node sees when it asks its contacts and callers once.
type view struct {
	cluster  *joinrpc.Info // of the oldest cluster in which this node should be; nil: there is none
	address  string        // of the node that has told of it
	obstacle string        // why this node may not begin a cluster; "": it may, if that stays so
	refused  bool          // obstacle does not pass by itself, as when a node does not let this one in
	claimed  bool          // another cluster counts on this node, which therefore must not serve alone
}

func (s *search) askAround(ctx context.Context, ms *member.Member) view {
	now := s.now()
	waiting := now.state == searchWaiting
	var contacts [][]string
	for _, c := range now.contacts {
		contacts = append(contacts, slices.DeleteFunc(s.node.cfg.addressesOf(ctx, c), func(a string) bool { return s.met[a] }))
	}
	callers := s.recentCallers()
	if !s.hasJoinFlag() && !isUnplaced(ms.Record) { // it has left, for a join that has failed
		callers = nil
	}
	q := joinrpc.Request{Cluster: ms.Record.Cluster, Invites: true}
	if waiting || !s.hasJoinFlag() {
		q = joinrpc.Request{}
	}
	heard := ms.JoinRPC.InfoAll(ctx, slices.Concat(append(contacts, slices.Collect(maps.Keys(callers)))...), q)

	var v view
	if waiting {
		v.obstacle = s.whyNotFirst(ctx, ms, contacts, heard)
	}
	for _, address := range slices.Concat(contacts...) {
		switch h := heard[address]; {
		case joinrpc.ExplainRefusal(h.Err) != "":
			v.obstacle, v.refused = fmt.Sprintf("%s rejects this node: %s", address, joinrpc.ExplainRefusal(h.Err)), true
		case errors.Is(h.Err, joinrpc.ErrNoInfo):
			v.obstacle, v.refused = h.Err.Error(), false
		case h.Err != nil, s.hasGivenUp(h.Info):
		case h.Info.Cluster == ms.Record.Cluster:
			s.met[address] = !waiting
		case h.Info.Left && !(waiting && isOrderedTo(ms, slices.Concat(contacts...), heard)):
		case h.Info.Discovering:
			if v.obstacle == "" && h.Info.Bootstraps && h.Info.Cluster < ms.Record.Cluster {
				v.obstacle = fmt.Sprintf("this node waits for %s at %s, which is about to bootstrap the cluster", h.Info.Name, address)
			}
		case waiting || h.Info.Cluster < ms.Record.Cluster:
			v.add(address, h.Info)
		}
	}
	if v.cluster != nil {
		return v
	}
	if waiting && v.obstacle != "" {
		// This node was told where to go, and that may be away from its former peers. So it listens only to
		// callers whose cluster has one of its contacts.
		all := slices.Concat(contacts...)
		isContact := func(p partition.Peer) bool { return p.Address != s.node.address && slices.Contains(all, p.Address) }
		maps.DeleteFunc(callers, func(address string, _ caller) bool {
			h := heard[address]
			return h.Err != nil || !s.isClaimedBy(ms, h.Info) || !slices.ContainsFunc(h.Info.Peers, isContact)
		})
	}
	s.addCallers(&v, ms, callers, heard)
	return v
}

// isOrderedTo reports whether --join means nodes that were told to leave their cluster. That is so if this is
// the first start of this node, and the list has no other nodes. Otherwise the list is older than the leave.
// Then these nodes must not be fetched back, with their old values.
func isOrderedTo(ms *member.Member, list []string, heard map[string]joinrpc.InfoResult) bool {
	return ms.Record.Incarnation == 1 && !slices.ContainsFunc(list, func(address string) bool {
		h := heard[address]
		return h.Err != nil || !h.Info.Left && h.Info.Node != ms.Record.Node
	})
}

// add notes a cluster in which this node should be.
func (v *view) add(address string, info *joinrpc.Info) {
	switch {
	case !info.HasLeader:
		// A node that is starting does not say its name, nor whether the quorum is lost.
		if isLasting := info.QuorumLoss != "" || info.Name == ""; isLasting || !v.refused {
			v.obstacle, v.refused = fmt.Sprintf("the cluster at %s has no leader, so no node can join it: start its other nodes "+
				"with their data, or recover it: dht raft recover --addr %s", address, shell.Quote(address)), isLasting
		}
	case v.cluster == nil || info.Cluster < v.cluster.Cluster:
		v.cluster, v.address = info, address
	}
}

// hasGivenUp reports whether a node is in a cluster that was given up by a recovery with this node's data.
func (s *search) hasGivenUp(info *joinrpc.Info) bool {
	return slices.Contains(s.node.savedState().Recovered, info.Cluster)
}
