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

// answer answers a question that a node of any cluster has asked ms, for member.Config.
func (n *Node) answer(ctx context.Context, ms *member.Member, from transport.Identity, q joinrpc.Request) joinrpc.Response {
	switch {
	case q.Kind == joinrpc.GetInfo:
		if q.Cluster != 0 && q.Cluster != ms.Record.Cluster {
			n.search.noteCaller(from.Address, q.Invites)
		}
		if q.Report {
			return n.reportTo(ms)
		}
		a := n.describe(ms)
		if a.Info != nil && q.CallbackAddress != "" {
			a.Info.CallbackError = ms.JoinRPC.CheckReachable(ctx, from.Node, q.CallbackAddress)
		}
		return a
	case q.Kind == joinrpc.Add && n.search.refusesJoiners(ms):
		return joinrpc.Response{Result: joinrpc.Departing, Text: fsm.ErrDeparting.Error()}
	case q.Kind == joinrpc.Follow && !ms.Raft.Map().HasPeer(from.Node):
		return joinrpc.Response{Result: joinrpc.Refused, Text: "only a member may redirect this node to another cluster"}
	case q.Kind == joinrpc.Follow:
		select {
		case n.search.orders <- joinOrder{from: q.Cluster, address: q.Contact}:
		default: // it has yet to obey the last one
		}
		return joinrpc.Response{Result: joinrpc.Done}
	}
	return ms.Admit(ctx, from, q)
}

// describe says who this node is, and what its cluster is.
func (n *Node) describe(ms *member.Member) joinrpc.Response {
	m := ms.Raft.Map()
	if m == nil {
		return joinrpc.Response{Result: joinrpc.Unknown, Text: "it is starting", Info: &joinrpc.Info{Cluster: ms.Record.Cluster, Peers: ms.Peers.All()}}
	}
	used := ms.UsedMap()
	_, led := ms.Raft.Leader()
	waits := n.search.refusal(ms) != ""
	info := &joinrpc.Info{
		Node:          ms.Record.Node,
		Name:          n.cfg.Name,
		Cluster:       ms.Record.Cluster,
		Settings:      m.Settings,
		Version:       used.Version,
		Settled:       member.SettledExceptDown(ms.SettlingView(used)),
		Departing:     m.Departing != 0 || n.search.refusesJoiners(ms),
		Discovering:   waits,
		Left:          n.departed.isFrom(ms.Record.Cluster) && !waits,
		Follows:       !ms.Record.Ordered,
		HasLeader:     led,
		Peers:         ms.Peers.Locate(m.Peers),
		Recovered:     n.savedState().Recovered,
		Stamp:         max(m.Stamp+1, partition.Stamp(n.clock.Now().UnixMicro())),
		AwaitingClock: n.clock.IsWaiting(),
	}
	if h := ms.Host(); h != nil && h.Map() != nil {
		info.Stamp = max(info.Stamp, h.NextStamp())
	}
	if err := ms.Quorum.Err(); err != nil {
		info.QuorumLoss = err.Error()
	}
	info.Joining, info.Bootstraps = n.search.headsFor()
	return joinrpc.Response{Result: joinrpc.Done, Info: info}
}

// reportTo answers another node that asks how this one is.
func (n *Node) reportTo(ms *member.Member) joinrpc.Response {
	r := n.report()
	text, err := json.Marshal(r)
	if err != nil {
		panic(fmt.Sprintf("report %+v has no JSON form: %v", r, err))
	}
	return joinrpc.Response{Result: joinrpc.Done, Info: &joinrpc.Info{
		Node: ms.Record.Node, Report: text, Ready: r.NotReady == "" && r.Damaged == 0, DownFor: ms.DownFor(),
	}}
}
