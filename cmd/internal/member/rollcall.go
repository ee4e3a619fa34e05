package member

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
	"pipelinedht/transport"
)

// runRollCall sends an info request to every peer. It returns which ones are missing, and adds the addresses that the
// others know to the address book.
//
// Example: two of three voters have restarted at new addresses. They cannot find each other, but the third has heard
// from both. If all peers have moved, none knows the new addresses, so Config.Contacts are queried too.
func (mb *Member) runRollCall(ctx context.Context) rollCall {
	var addresses []string
	peers := mb.Peers.Others()
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	addresses = append(addresses, mb.cfg.Contacts(ctx)...)

	results := mb.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{Cluster: mb.Record.Cluster})
	for _, result := range results {
		// Check this before learning addresses: once enough nodes of the old cluster know each other, they elect a
		// leader.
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
		if running[p.ID] {
			continue
		}

		err := results[p.Address].Err
		call.recordFailure(p, err)
		if errors.Is(err, transport.ErrLate) || (errors.Is(err, context.DeadlineExceeded) && mb.net.HasLane(p.ID)) {
			call.late = append(call.late, p)
		}
	}
	return call
}

// rollCall is the result of a roll call: which of the other peers are missing.
type rollCall struct {
	unreachable []partition.Peer
	late        []partition.Peer // those of them whose processes exist
	refusing    []partition.Peer // run, but reject this node
	refusal     string           // the reason of one of them; "" if none refuses
	// superseded is true if the others work with another incarnation of this node, in another process.
	superseded bool
	// recovered is true if the cluster was recovered without this node. The other fields are then unset.
	recovered bool
}

// recordRefusal records why the node at address rejects this one, if err is such a refusal.
func (r *rollCall) recordRefusal(address string, err error) {
	reason := joinrpc.ExplainRefusal(err)
	switch {
	case joinrpc.IsSuperseded(err):
		r.refusal = reason
		r.superseded = true
	case reason != "" && r.refusal == "":
		r.refusal = fmt.Sprintf("%s rejects this node: %s", address, reason)
	}
}

// recordFailure classifies a peer that has not identified itself. err is the error of its info request, if any.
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
