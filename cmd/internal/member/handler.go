package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
	"pipelinedht/transport"
)

// handler gets what arrives from other nodes.
type handler struct{ *Member }

func (h handler) Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
	if copies := h.Host(); copies != nil {
		copies.Message(from, inc, lane, body)
	}
}

// CallAtOnce answers calls of other nodes that need no waiting, for transport.Handler.
func (h handler) CallAtOnce(ctx context.Context, lane partition.Lane, body []byte, later func([][]byte)) (reply []byte, taken bool) {
	copies := h.Host()
	if copies == nil || lane == partition.Control {
		return nil, false
	}
	return copies.ServeAtOnce(ctx, body, later)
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
	case <-h.hasCopies:
		return h.Host().Serve(ctx, from, body)
	case <-ctx.Done():
		return nil, nil
	}
}

func (h handler) Refused(peer partition.NodeID) {
	if copies := h.Host(); copies != nil {
		copies.Refused(peer)
	}
}

func (h handler) Lost(peer partition.NodeID) {
	if copies := h.Host(); copies != nil {
		copies.Lost(peer)
	}
}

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

// Host returns the copies; nil before Start has opened them.
func (ms *Member) Host() *host.Host { return ms.host.Load() }

// lastRequestTime is how long a request may be tried by a node that has handed over and waits only for such requests.
// A failover takes less.
const lastRequestTime = 5 * time.Second

// errStopsFirst is why a request has failed that took longer than lastRequestTime.
var errStopsFirst = errors.New("this node is stopping, and other nodes that the request needs do not answer")

// whyUnserved is host.Config.WhyUnserved. When all nodes stop together, nothing is decided any more, as without a
// quorum. A write would wait for a replica whose node has ended.
func (ms *Member) whyUnserved(p partition.ID, tried time.Duration) error {
	if tried > lastRequestTime && ms.cfg.Stopping.Err() != nil {
		return errStopsFirst
	}
	return ms.Quorum.whyUnserved(p, tried)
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

// AdmitRestores calls admitOld if clients restore values. But a client that may not write all keys must not
// bring back deleted keys of others. Its operations have Condition.IfAbsent. On a node that has left its
// cluster, its values become puts, which are new wherever the node joins.
func (ms *Member) AdmitRestores(requests []*partition.Request) error {
	hasLeft := ms.Record.Bootstrap != nil && ms.Record.Bootstrap.Left
	isOld := false
	for _, q := range requests {
		switch {
		case q.Op.Kind != partition.OpRestore:
		case hasLeft && q.Op.Condition.IfAbsent:
			q.Op.Kind, q.Op.Stamp = partition.OpPut, 0
		default:
			isOld = true
		}
	}
	if !isOld {
		return nil
	}
	return ms.admitOld()
}

// AdmitLost does the same as admitOld before this node joins its former cluster again, but only for data that
// the cluster no longer has. m is the cluster's map. There are three cases:
//
//   - The cluster went back to an earlier time. Then all is lost.
//   - A partition has begun again empty since this node left, or has lost the writes of this very node (dht
//     forget --lose-data). The node may have learnt that before it left, so its last map is no evidence.
//   - A partition waits for the peer that this node was there, because this node was recovered while it was
//     cut off. It can bring the data once the partition is served again, or given up. Where a partition waits
//     for others alone, they may have later deletes, so the import waits for the outcome: see importer.Fate.
func (ms *Member) AdmitLost(m *partition.Map) error {
	b := ms.Record.Bootstrap
	if b == nil || !b.Left {
		return nil
	}
	return ms.cfg.Host.Store.ClearOriginStamps(ms.Record.Generation, func(p partition.ID) bool {
		if m.Version < b.Version || int(p) >= len(m.Table) {
			return true
		}
		row := &m.Table[p]
		return row.ResetAt > b.Version || row.GivenUp == b.Node || countLive(health.View{Map: m}, row) == 0 && slices.Contains(row.InSync, b.Node)
	})
}
