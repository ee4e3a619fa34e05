package member

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
)

// runRollCall asks every peer where the others are. Example: two of three voters have started again at new
// addresses. They cannot find each other, but the third voter has heard both. If all peers have moved, none
// of them knows the new addresses. So runRollCall also asks at Config.Contacts.
//
// A peer that refuses this node runs, so it is not silent.
func (mb *Member) runRollCall(ctx context.Context) rollCall {
	var addresses []string
	peers := mb.Peers.Others()
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	addresses = append(addresses, mb.cfg.Contacts(ctx)...)
	results := mb.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{Cluster: mb.Record.Cluster})
	for _, result := range results {
		// This comes first, because old nodes can elect a leader once enough of them know each other.
		if result.Info != nil && slices.Contains(result.Info.Recovered, mb.Record.Cluster) {
			return rollCall{recovered: true}
		}
	}
	var call rollCall
	running := make(map[partition.NodeID]bool)
	for _, address := range addresses {
		result := results[address]
		call.recordRefusal(address, result.Err)
		if result.Info != nil {
			running[result.Info.Node] = true
		}
		if result.Info != nil && result.Info.Cluster == mb.Record.Cluster {
			mb.Peers.add(result.Info.Peers)
		}
	}
	for _, p := range peers {
		if !running[p.ID] {
			call.recordFailure(p, results[p.Address].Err)
		}
	}
	return call
}

// rollCall says which of the other peers are missing.
type rollCall struct {
	unreachable []partition.Peer // do not answer
	refusing    []partition.Peer // run, and do not let this node in
	refusal     string           // why one of them does not; "" if none refuses
	// superseded is true if the others know a later start of this node, by another process.
	superseded bool
	// recovered is true if the cluster was recovered without this node. Then nothing else is known.
	recovered bool
}

// recordRefusal notes why the node at an address does not let this one in, if that is what err says.
func (r *rollCall) recordRefusal(address string, err error) {
	reason := joinrpc.ExplainRefusal(err)
	switch {
	case joinrpc.IsSuperseded(err):
		r.refusal, r.superseded = reason, true
	case reason != "" && r.refusal == "":
		r.refusal = fmt.Sprintf("%s rejects this node: %s", address, reason)
	}
}

// recordFailure notes a peer that has not said who it is, but err.
func (r *rollCall) recordFailure(p partition.Peer, err error) {
	switch {
	case errors.Is(err, joinrpc.ErrNoInfo), joinrpc.IsBusy(err): // it is starting, or has too many connections
	case joinrpc.ExplainRefusal(err) != "":
		r.refusing = append(r.refusing, p)
	default:
		r.unreachable = append(r.unreachable, p)
	}
}

func (r *rollCall) isUnreachable(id partition.NodeID) bool {
	return slices.ContainsFunc(r.unreachable, func(p partition.Peer) bool { return p.ID == id })
}

// isMissing reports whether this node has no connection to a peer.
func (r *rollCall) isMissing(id partition.NodeID) bool {
	return r.isUnreachable(id) || slices.ContainsFunc(r.refusing, func(p partition.Peer) bool { return p.ID == id })
}
