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

// pollResult is what a node sees when it asks its contacts and callers once.
type pollResult struct {
	cluster       *joinrpc.Info // of the oldest cluster in which this node should be; nil: there is none
	address       string        // of the node that has told of it
	blocker       string        // why this node may not begin a cluster; "": it may, if that stays so
	needsOperator bool          // obstacle does not pass by itself, as when a node does not let this one in
	claimed       bool          // another cluster counts on this node, which therefore must not serve alone
}

func (d *discovery) poll(ctx context.Context, mbr *member.Member) pollResult {
	st := d.status()
	waiting := st.state == stateWaiting
	var contacts [][]string
	for _, c := range st.contacts {
		contacts = append(contacts, slices.DeleteFunc(d.node.cfg.resolveContact(ctx, c), func(a string) bool { return d.seenInCluster[a] }))
	}
	callers := d.recentCallers()
	if !d.hasJoinFlag() && !isProvisional(mbr.Record) { // it has left, for a join that has failed
		callers = nil
	}
	req := joinrpc.Request{Cluster: mbr.Record.Cluster, Invites: true}
	if waiting || !d.hasJoinFlag() {
		req = joinrpc.Request{}
	}
	results := mbr.JoinRPC.InfoAll(ctx, slices.Concat(append(contacts, slices.Collect(maps.Keys(callers)))...), req)

	var found pollResult
	if waiting {
		found.blocker = d.bootstrapBlocker(ctx, mbr, contacts, results)
	}
	for _, address := range slices.Concat(contacts...) {
		switch res := results[address]; {
		case joinrpc.ExplainRefusal(res.Err) != "":
			found.blocker, found.needsOperator = fmt.Sprintf("%s rejects this node: %s", address, joinrpc.ExplainRefusal(res.Err)), true
		case errors.Is(res.Err, joinrpc.ErrNoInfo):
			found.blocker, found.needsOperator = res.Err.Error(), false
		case res.Err != nil, d.isAbandoned(res.Info):
		case res.Info.Cluster == mbr.Record.Cluster:
			d.seenInCluster[address] = !waiting
		case res.Info.Left && !(waiting && targetsDepartedNodes(mbr, slices.Concat(contacts...), results)):
		case res.Info.Discovering:
			if found.blocker == "" && res.Info.Bootstraps && res.Info.Cluster < mbr.Record.Cluster {
				found.blocker = fmt.Sprintf("this node waits for %s at %s, which is about to bootstrap the cluster", res.Info.Name, address)
			}
		case waiting || res.Info.Cluster < mbr.Record.Cluster:
			found.addCandidate(address, res.Info)
		}
	}
	if found.cluster != nil {
		return found
	}
	if waiting && found.blocker != "" {
		// This node was told where to go, and that may be away from its former peers. So it listens only to
		// callers whose cluster has one of its contacts.
		all := slices.Concat(contacts...)
		isContact := func(p partition.Peer) bool { return p.Address != d.node.address && slices.Contains(all, p.Address) }
		maps.DeleteFunc(callers, func(address string, _ caller) bool {
			res := results[address]
			return res.Err != nil || !d.isClaimedBy(mbr, res.Info) || !slices.ContainsFunc(res.Info.Peers, isContact)
		})
	}
	d.addCallers(&found, mbr, callers, results)
	return found
}

// targetsDepartedNodes reports whether --join means nodes that were told to leave their cluster. That is so if this is
// the first start of this node, and the list has no other nodes. Otherwise the list is older than the leave.
// Then these nodes must not be fetched back, with their old values.
func targetsDepartedNodes(mbr *member.Member, list []string, results map[string]joinrpc.InfoResult) bool {
	return mbr.Record.Incarnation == 1 && !slices.ContainsFunc(list, func(address string) bool {
		res := results[address]
		return res.Err != nil || !res.Info.Left && res.Info.Node != mbr.Record.Node
	})
}

// addCandidate notes a cluster in which this node should be.
func (r *pollResult) addCandidate(address string, info *joinrpc.Info) {
	switch {
	case !info.HasLeader:
		// A node that is starting does not say its name, nor whether the quorum is lost.
		if permanent := info.QuorumLoss != "" || info.Name == ""; permanent || !r.needsOperator {
			r.blocker, r.needsOperator = fmt.Sprintf("the cluster at %s has no leader, so no node can join it: start its other nodes "+
				"with their data, or recover it: dht raft recover --addr %s", address, shell.Quote(address)), permanent
		}
	case r.cluster == nil || info.Cluster < r.cluster.Cluster:
		r.cluster, r.address = info, address
	}
}

// isAbandoned reports whether a node is in a cluster that was given up by a recovery with this node's data.
func (d *discovery) isAbandoned(info *joinrpc.Info) bool {
	return slices.Contains(d.node.state().Recovered, info.Cluster)
}
