package node

import (
	"context"
	"slices"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/diagnosis"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// A recovery ends with all survivors in one cluster. A node that moves from one cluster to another takes only its own share of
// the keys along. So if empty nodes joined survivor B, and B then joined survivor A, most of B's keys would stay behind, and
// A would advise giving them up. Two rules prevent that: other nodes do not join a waiting survivor by themselves, and a
// cluster of several nodes takes the other survivor in, instead of moving to it.
//
// Two groups of survivors can each have all partitions. So a recovered cluster also remembers the survivors' addresses, and is
// not healthy while one of them runs in another cluster of the same recovery.

// findSurvivors returns the value for partition.Recovery.Survivors, which is nil if no other survivor responds. The addresses
// of lost nodes are left out, because each status would wait for them.
func (r *recoveryPlan) findSurvivors(ctx context.Context, mbr *member.Member) []string {
	addresses := slices.Clone(r.continues.Survivors)
	for _, p := range mbr.Peers.Others() {
		addresses = append(addresses, p.Address)
	}

	survivors := []string{mbr.JoinRPC.Address}
	for address, res := range mbr.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{}) {
		isSurvivor := res.Info != nil && (res.Info.Cluster == r.Cluster || res.Info.RecoveredFrom == r.continues.From)
		if isSurvivor && address != mbr.JoinRPC.Address {
			survivors = append(survivors, address)
		}
	}
	if len(survivors) == 1 {
		return nil
	}
	slices.Sort(survivors)
	return survivors
}

// describeSplit looks for the survivors of m's recovery that are outside this cluster. It takes up to joinrpc.InfoTimeout.
func describeSplit(ctx context.Context, mbr *member.Member, m *partition.Map) (split diagnosis.Split) {
	if m.Recovery == nil || failpoint.On(failpoint.JoinRecovering) {
		return split
	}

	outside := slices.DeleteFunc(slices.Clone(m.Recovery.Survivors), func(address string) bool {
		return address == mbr.JoinRPC.Address || peerAt(mbr, address) != 0
	})
	clusters := []diagnosis.Recovered{{ID: m.Cluster, Peers: m.Peers, IsWaiting: m.Recovery.IsWaiting()}}
	results := mbr.JoinRPC.InfoAll(ctx, outside, joinrpc.Request{})
	for _, address := range outside {
		switch res := results[address]; {
		case res.Info == nil:
			split.Silent = append(split.Silent, address)
		case res.Err == nil && res.Info.Cluster != m.Cluster && res.Info.RecoveredFrom == m.Recovery.From:
			clusters = append(clusters, diagnosis.Recovered{ID: res.Info.Cluster, Peers: res.Info.Peers, IsWaiting: res.Info.AwaitsSurvivors})
		}
	}
	split.NextJoin = diagnosis.DescribeSplit(clusters, m.Recovery.Survivors)
	return split
}

// addUnlessRecovering is like pollResult.addCandidate, but keeps a node that is neither a survivor nor a member out of a
// cluster that still waits for survivors. A full cluster is exempt, because it needs more nodes to import the survivors' keys.
func (d *discovery) addUnlessRecovering(found *pollResult, mbr *member.Member, address string, info *joinrpc.Info) {
	m := mbr.Raft.Map()
	isSurvivor := m != nil && m.Recovery != nil
	if !info.AwaitsSurvivors || !info.HasLeader || info.Full || isSurvivor || d.isClaimedBy(mbr, info) || failpoint.On(failpoint.JoinRecovering) {
		found.addCandidate(address, info)
		return
	}

	found.seesCluster, found.needsOperator = true, true
	found.blocker = remedy.Advisef("this node joins the cluster at %s once that cluster's recovery is complete; "+
		"for the remaining steps, run: dht status --addr %s", address, shell.Quote(address))
}

// checkSurvivorsStayTogether refuses to take a node out of a recovered cluster of several nodes, if c waits for that cluster's
// keys and can come here instead.
func checkSurvivorsStayTogether(mbr *member.Member, c *remoteCluster) error {
	m := mbr.Raft.Map()
	if m == nil || mbr.HasEnded() || m.Recovery == nil || !c.AwaitsSurvivors || c.RecoveredFrom != m.Recovery.From {
		return nil
	}
	if m.Recovery.IsWaiting() && len(c.Peers) > 1 { // the opposite join would be no better
		return nil
	}
	if failpoint.On(failpoint.JoinRecovering) {
		return nil
	}

	own := mbr.JoinRPC.Address
	return conflictf("this node would leave most of the surviving keys behind on the other nodes of its cluster; "+
		"join in the other direction, for each node of the cluster at %s: %s", c.address(),
		remedy.Join.As("dht join --addr "+shell.Quote(c.address())+" "+shell.Quote(own), c.address(), own))
}
