package member

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
)

// callRoll asks every peer where the others are. Example: two of three voters have started again at new
// addresses. They cannot find each other, but the third voter has heard both. If all peers have moved, none
// of them knows the new addresses. So callRoll also asks at Config.Contacts.
//
// A peer that refuses this node runs, so it is not silent.
func (ms *Member) callRoll(ctx context.Context) rollCall {
	var addresses []string
	peers := ms.Peers.Others()
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	addresses = append(addresses, ms.cfg.Contacts(ctx)...)
	heard := ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{Cluster: ms.Record.Cluster})
	for _, h := range heard {
		// This comes first, because old nodes can elect a leader once enough of them know each other.
		if h.Info != nil && slices.Contains(h.Info.Recovered, ms.Record.Cluster) {
			return rollCall{recovered: true}
		}
	}
	var call rollCall
	running := make(map[partition.NodeID]bool)
	for _, address := range addresses {
		h := heard[address]
		call.noteRefusal(address, h.Err)
		if h.Info != nil {
			running[h.Info.Node] = true
		}
		if h.Info != nil && h.Info.Cluster == ms.Record.Cluster {
			ms.Peers.add(h.Info.Peers)
		}
	}
	for _, p := range peers {
		if !running[p.ID] {
			call.add(p, heard[p.Address].Err)
		}
	}
	return call
}

// rollCall says which of the other peers are missing.
type rollCall struct {
	silent   []partition.Peer // do not answer
	refusing []partition.Peer // run, and do not let this node in
	refusal  string           // why one of them does not; "" if none refuses
	// superseded is true if the others know a later start of this node, by another process.
	superseded bool
	// recovered is true if the cluster was recovered without this node. Then nothing else is known.
	recovered bool
}

// noteRefusal notes why the node at an address does not let this one in, if that is what err says.
func (r *rollCall) noteRefusal(address string, err error) {
	why := joinrpc.ExplainRefusal(err)
	switch {
	case joinrpc.IsSuperseded(err):
		r.refusal, r.superseded = why, true
	case why != "" && r.refusal == "":
		r.refusal = fmt.Sprintf("%s rejects this node: %s", address, why)
	}
}

// add notes a peer that has not said who it is, but err.
func (r *rollCall) add(p partition.Peer, err error) {
	switch {
	case errors.Is(err, joinrpc.ErrNoInfo), joinrpc.IsBusy(err): // it is starting, or has too many connections
	case joinrpc.ExplainRefusal(err) != "":
		r.refusing = append(r.refusing, p)
	default:
		r.silent = append(r.silent, p)
	}
}

func (r *rollCall) isSilent(id partition.NodeID) bool {
	return slices.ContainsFunc(r.silent, func(p partition.Peer) bool { return p.ID == id })
}

// isMissing reports whether this node has no connection to a peer.
func (r *rollCall) isMissing(id partition.NodeID) bool {
	return r.isSilent(id) || slices.ContainsFunc(r.refusing, func(p partition.Peer) bool { return p.ID == id })
}
