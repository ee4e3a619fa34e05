package member

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/transport"
)

// handler gets what arrives from other nodes.
type handler struct{ *Member }

func (h handler) Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
	if replicas := h.Host(); replicas != nil {
		replicas.Message(from, inc, lane, body)
	}
}

// CallAtOnce answers calls of other nodes that need no waiting, for transport.Handler.
func (h handler) CallAtOnce(ctx context.Context, lane partition.Lane, body []byte, replyLater func([][]byte)) (reply []byte, taken bool) {
	replicas := h.Host()
	if replicas == nil || lane == partition.Control {
		return nil, false
	}
	return replicas.ServeAtOnce(ctx, body, replyLater)
}

// Call answers all other calls, for transport.Handler. Some ask how the node is. Other calls on the control
// lane are for Raft, and the rest is for the copies, which may still have to be opened. After an empty reply
// the caller asks again. ctx ends with the connection, so close does not wait for these calls.
func (h handler) Call(ctx context.Context, from partition.NodeID, lane partition.Lane, body []byte) (reply [][]byte, sent func()) {
	if len(body) > 0 && body[0] == '{' { // a joinrpc.Request; calls of Raft begin with a number, and of copies with a letter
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
