package node

import (
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition/failpoint"
)

// A recovery ends with all survivors in one cluster. A node that moves from one cluster to another takes only its own share of
// the keys along. So if empty nodes joined survivor B, and B then joined survivor A, most of B's keys would stay behind, and
// A would advise giving them up. Two rules prevent that: other nodes do not join a waiting survivor by themselves, and a
// cluster of several nodes takes the other survivor in, instead of moving to it.

// addUnlessRecovering is like pollResult.addCandidate, but keeps a node that is neither a survivor nor a member out of a
// cluster that still waits for survivors.
func (d *discovery) addUnlessRecovering(found *pollResult, mbr *member.Member, address string, info *joinrpc.Info) {
	m := mbr.Raft.Map()
	isSurvivor := m != nil && m.Recovery != nil
	if !info.AwaitsSurvivors || !info.HasLeader || isSurvivor || d.isClaimedBy(mbr, info) || failpoint.On(failpoint.JoinRecovering) {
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
