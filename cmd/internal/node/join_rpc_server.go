package node

import (
	"context"
	"encoding/json"
	"fmt"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/transport"
)

// handleJoinRPC handles a request to mbr from a node of any cluster.
func (n *Node) handleJoinRPC(ctx context.Context, mbr *member.Member, from transport.Identity, req joinrpc.Request) joinrpc.Response {
	switch {
	case req.Kind == joinrpc.GetInfo:
		if req.Cluster != 0 && req.Cluster != mbr.Record.Cluster {
			n.discovery.recordCaller(from.Address, req.Invites)
		}
		if req.Report {
			return n.reportResponse(mbr)
		}

		resp := n.infoResponse(mbr)
		if resp.Info != nil && req.AsksTTLTime && !n.clock.IsWaiting() {
			resp.Info.TTLTime = mbr.EstimateTTLTime()
		}
		if resp.Info != nil && req.CallbackAddress != "" {
			mbr.AllowCalls(req.CallbackAddress)
			resp.Info.CallbackError = mbr.JoinRPC.CheckReachable(ctx, from.Node, req.CallbackAddress)
		}
		return resp
	case (req.Kind == joinrpc.CheckEmpty || req.Kind == joinrpc.Compare) && mbr.Host() == nil:
		return joinrpc.Response{Result: joinrpc.Unknown, Text: "the node is starting"}
	case req.Kind == joinrpc.CheckEmpty && awaitAllPrimaries(ctx, mbr, req.AdmittedAt) == nil && isEmpty(ctx, mbr, peerAt(mbr, from.Address)):
		return joinrpc.Response{Result: joinrpc.Done}
	case req.Kind == joinrpc.CheckEmpty:
		return joinrpc.Response{Result: joinrpc.Refused, Text: "the cluster may have keys"}
	case req.Kind == joinrpc.Compare:
		return compareKeys(ctx, mbr, from.Address, req.Keys, req.AdmittedAt)
	case req.Kind == joinrpc.Add && n.discovery.refusesJoiners(mbr):
		return joinrpc.Response{Result: joinrpc.Departing, Text: fsm.ErrDeparting.Error()}
	case req.Kind == joinrpc.Follow && !mbr.Raft.Map().HasPeer(from.Node):
		return joinrpc.Response{Result: joinrpc.Refused, Text: "only a member may redirect this node to another cluster"}
	case req.Kind == joinrpc.Follow:
		select {
		case n.discovery.redirects <- redirect{from: req.Cluster, address: req.Contact}:
		default: // the last redirect is still pending
		}
		return joinrpc.Response{Result: joinrpc.Done}
	}
	return mbr.HandleJoin(ctx, from, req)
}

// infoResponse describes this node and its cluster, for discovery and joins.
func (n *Node) infoResponse(mbr *member.Member) joinrpc.Response {
	m := mbr.Raft.Map()
	mayBeCopy := mbr.MayBeCopy()
	if m == nil {
		info := &joinrpc.Info{Cluster: mbr.Record.Cluster, Peers: mbr.Peers.All(), MayBeCopy: mayBeCopy}
		return joinrpc.Response{Result: joinrpc.Unknown, Text: "it is starting", Info: info}
	}

	used := mbr.HostMap()
	_, hasLeader := mbr.Raft.Leader()
	l := n.life()
	discovering := l.isDiscovering(mbr)
	info := &joinrpc.Info{
		Node:          mbr.Record.Node,
		Name:          n.cfg.Name,
		Cluster:       mbr.Record.Cluster,
		Settings:      m.Settings,
		OnDisk:        n.cfg.DataDir != "",
		Scratch:       n.cfg.IsScratch(),
		Version:       used.Version,
		Settled:       member.SettledExceptDown(mbr.SettlingView(used)),
		Departing:     m.Departing != 0 || n.discovery.refusesJoiners(mbr),
		Discovering:   discovering,
		HasKeys:       discovering && n.discovery.status().hasKeys,
		KnowsCluster:  discovering && n.discovery.status().knowsCluster,
		Left:          l.is(outside) && !discovering,
		Follows:       !mbr.Record.Ordered,
		HasLeader:     hasLeader,
		Peers:         mbr.Peers.Locate(m.Peers),
		Recovered:     n.state.Get().Recovered,
		Full:          n.lacksRoomForImport(mbr, m),
		MayBeCopy:     mayBeCopy,
		FailedJoins:   n.state.Get().FailedJoins,
		Timestamp:     n.nextTimestamp(mbr),
		AwaitingClock: n.clock.IsWaiting(),
		ResetAt:       m.LastResetAt(),
	}

	if mayBeCopy {
		info.Heard = mbr.HeardAddresses()
	}
	if m.Recovery != nil {
		info.RecoveredFrom, info.AwaitsSurvivors = m.Recovery.From, m.Recovery.IsWaiting()
	}
	if err := mbr.Quorum.Err(); err != nil {
		info.QuorumLoss = err.Error()
	}
	info.Joining, info.Bootstraps = n.discovery.destination()
	return joinrpc.Response{Result: joinrpc.Done, Info: info}
}

// lacksRoomForImport reports whether this node and all ready nodes are full, and a joiner's writes would need one of them.
// A joiner of a lone node gets a replica of every partition, and a write can do with that replica alone.
func (n *Node) lacksRoomForImport(mbr *member.Member, m *partition.Map) bool {
	joinerTakesAllWrites := len(m.Peers) == 1 && m.Settings.Replicas > 1
	return n.disk.Err() != nil && !n.capacity.ShouldYield(mbr.IsCaughtUp()) && !joinerTakesAllWrites
}

// nextTimestamp returns the current time as a version timestamp, above the last closed timestamp in the map. It is only
// an estimate until the replicas are open. mbr must have a map.
func (n *Node) nextTimestamp(mbr *member.Member) partition.Timestamp {
	next := max(mbr.Raft.Map().Timestamp+1, partition.Timestamp(n.clock.Now().UnixMicro()))
	if h := mbr.Host(); h != nil && h.Map() != nil {
		next = max(next, h.NextTimestamp())
	}
	return next
}

// reportResponse returns this node's report, for another node's cluster status.
func (n *Node) reportResponse(mbr *member.Member) joinrpc.Response {
	r := n.report()
	text, err := json.Marshal(r)
	if err != nil {
		panic(fmt.Sprintf("report %+v has no JSON form: %v", r, err))
	}
	return joinrpc.Response{Result: joinrpc.Done, Info: &joinrpc.Info{
		Node: mbr.Record.Node, Report: text, Ready: r.NotReady == "" && r.Damaged == 0, DownFor: mbr.DownFor(),
	}}
}
