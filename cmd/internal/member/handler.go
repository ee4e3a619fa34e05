package member

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/transport"
)

// handler is the transport.Handler. It dispatches messages and RPCs of other nodes.
type handler struct{ *Member }

func (h handler) Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
	switch replicas := h.Host(); {
	case replicas == nil:
	case h.Raft.Divergence().Outvoted:
		// This node's map conflicts with the majority's, so the node may be about to be fenced. Drop the message, which
		// could delete or overwrite a replica.
		replicas.Lost(from)
	default:
		replicas.Message(from, inc, lane, body)
	}
}

// CallAtOnce is the fast path for RPCs to replicas that need not block.
func (h handler) CallAtOnce(ctx context.Context, lane partition.Lane, body []byte, replyLater func([][]byte)) (reply []byte, taken bool) {
	replicas := h.Host()
	if replicas == nil || lane == partition.Control {
		return nil, false
	}
	return replicas.ServeAtOnce(ctx, body, replyLater)
}

// Call serves the RPCs that may block. It dispatches join RPCs to Visit, RPCs on the control connection to Raft, and
// all others to the replicas, once those are open. An empty response makes the sender retry. ctx is cancelled when the
// connection closes, so Close need not wait for these RPCs.
func (h handler) Call(ctx context.Context, from partition.NodeID, lane partition.Lane, body []byte) (reply [][]byte, sent func()) {
	if len(body) > 0 && body[0] == '{' { // a joinrpc.Request; Raft's RPCs start with a format version, replicas' with an opcode
		return [][]byte{h.Visit(ctx, transport.Identity{Cluster: h.Record.Cluster, Node: from}, body)}, nil
	}
	if lane == partition.Control {
		return [][]byte{h.Raft.HandleCall(ctx, from, body)}, nil
	}

	select {
	case <-h.hostOpened:
		return h.Host().Serve(ctx, from, body)
	case <-ctx.Done():
		return nil, nil
	}
}

func (h handler) Refused(peer partition.NodeID) {
	if replicas := h.Host(); replicas != nil {
		replicas.Refused(peer)
	}
}

func (h handler) Lost(peer partition.NodeID) {
	if replicas := h.Host(); replicas != nil {
		replicas.Lost(peer)
	}
}
