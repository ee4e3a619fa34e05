package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/transport"
)

// Visit answers the question of a node of any cluster, for transport.Handler.
func (h handler) Visit(ctx context.Context, from transport.Identity, body []byte) []byte {
	var q joinrpc.Request
	a := joinrpc.Response{Result: joinrpc.Refused, Text: "malformed request"}
	if json.Unmarshal(body, &q) == nil {
		a = h.answer(ctx, from, q)
	}
	if q.Kind != joinrpc.GetInfo {
		about := q.Contact
		if q.Peer != nil {
			about = q.Peer.Name + " at " + q.Peer.Address
		}
		h.Log.Info("membership request of a node", "request", q.Kind, "about", about, "from", transport.CallerAddress(ctx),
			"outcome", strings.TrimSuffix(string(a.Result)+": "+a.Text, ": "))
	}
	reply, err := json.Marshal(a)
	if err != nil {
		panic(fmt.Sprintf("answer %+v has no JSON form: %v", a, err))
	}
	return reply
}

func (h handler) answer(ctx context.Context, from transport.Identity, q joinrpc.Request) joinrpc.Response {
	ctx, cancel := context.WithTimeout(partition.ForClient(ctx, q.Client), joinrpc.DecisionTimeout)
	defer cancel()
	switch {
	case q.Kind == joinrpc.GetInfo:
	case q.Cluster != h.Record.Cluster || h.IsOver():
		return joinrpc.Response{Result: joinrpc.Moved, Text: "the node is in another cluster now"}
	case !h.isUp():
		return joinrpc.Response{Result: joinrpc.Unknown, Text: "the node is starting"}
	}
	return h.cfg.HandleJoinRPC(ctx, h.Member, from, q)
}

func (h handler) isUp() bool {
	m := h.Raft.Map()
	return m != nil && m.IsUpIn(h.Record.Node, h.Record.Incarnation)
}

// Admit answers what joiners ask: joinrpc.Add and joinrpc.Abort.
func (ms *Member) Admit(ctx context.Context, from transport.Identity, q joinrpc.Request) joinrpc.Response {
	switch {
	case q.Kind == joinrpc.Abort:
		return answerTo(ms.Raft.Propose(ctx, &fsm.AbortJoin{JoinID: q.JoinID}))
	case q.Kind != joinrpc.Add || q.Peer == nil:
		return joinrpc.Response{Result: joinrpc.Refused, Text: fmt.Sprintf("this release does not know the request %q", q.Kind)}
	case !mayTakeName(ctx, ms, from.Node, q.Peer):
		return answerTo(fsm.ErrNameTaken)
	}
	if err := ms.admitOld(); err != nil {
		return answerTo(err)
	}
	return answerTo(ms.Raft.Propose(ctx, &fsm.AddPeer{
		ID:      q.Peer.ID,
		Name:    q.Peer.Name,
		Address: q.Peer.Address,
		JoinID:  q.JoinID,
		Stamp:   q.Stamp,
		Level:   q.Peer.Level,
		Zone:    q.Peer.Zone,
		Weight:  q.Peer.Weight,
	}))
}

// mayTakeName reports whether a visitor may become a peer by its name. If a live peer has this name and the
// same address, it is the visitor's own past, if the visitor is there, because two nodes cannot listen there.
func mayTakeName(ctx context.Context, ms *Member, visitor partition.NodeID, wanted *partition.Peer) bool {
	p, taken := ms.Raft.Map().PeerNamed(wanted.Name)
	return !taken || p.ID == wanted.ID || p.State != partition.Active || ms.JoinRPC.CheckReachable(ctx, visitor, wanted.Address) == ""
}

// answerTo says what became of the command that a joiner has asked for.
func answerTo(err error) joinrpc.Response {
	if err == nil {
		return joinrpc.Response{Result: joinrpc.Done}
	}
	a := joinrpc.Response{Result: joinrpc.Unknown, Text: err.Error()}
	var refusal fsm.Refusal
	if errors.As(err, &refusal) {
		a.Result = joinrpc.Refused
	}
	switch refusal {
	case fsm.ErrDeparting:
		a.Result = joinrpc.Departing
	case fsm.ErrBarred:
		a.Result = joinrpc.Aborted
	case fsm.ErrJoined:
		a.Result = joinrpc.Added
	case fsm.ErrUnknownPeer, fsm.ErrStale: // about this node, which proposes for the joiner, and is no longer a peer
		a.Result = joinrpc.Moved
	}
	return a
}
