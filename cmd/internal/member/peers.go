package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
)

// Peers knows where the other peers of one cluster are, as last heard. The map has their addresses, too. But
// a node that starts again has no map until it hears a leader, and it can only find a leader by an address.
// So the book begins with the map in the node's own log.
type Peers struct {
	self   partition.Peer
	agreed func() *partition.Map // the present map; nil while there is none
	// heard returns what a peer said of itself when it connected last.
	heard func(partition.NodeID) (address string, inc partition.Incarnation, ok bool)

	mu   sync.Mutex
	book map[partition.NodeID]partition.Peer
}

// add notes the peers. If the book has a peer from a later start, that entry stays.
func (p *Peers) add(peers []partition.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range peers {
		if peer.Incarnation >= p.book[peer.ID].Incarnation {
			p.book[peer.ID] = peer
		}
	}
}

// follow adds the peers of the map, and deletes all others.
func (p *Peers) follow(m *partition.Map) {
	p.add(m.Peers)
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.book, func(id partition.NodeID, _ partition.Peer) bool { return !m.HasPeer(id) })
}

// addressOf tells the transport where a peer is. Of the map and the book, the later start counts.
func (p *Peers) addressOf(id partition.NodeID) (address string, inc partition.Incarnation, ok bool) {
	p.mu.Lock()
	peer, ok := p.book[id]
	p.mu.Unlock()
	if m := p.agreed(); m != nil {
		if mapped, known := m.Peer(id); known && (!ok || mapped.Incarnation >= peer.Incarnation) {
			return mapped.Address, mapped.Incarnation, true
		}
	}
	return peer.Address, peer.Incarnation, ok
}

// Locate returns the peers with their latest addresses. These come from the map, from the book, or from what
// a peer said when it connected last.
func (p *Peers) Locate(peers []partition.Peer) []partition.Peer {
	peers = slices.Clone(peers)
	for i := range peers {
		peer := &peers[i]
		if address, inc, ok := p.addressOf(peer.ID); ok {
			peer.Address, peer.Incarnation = address, inc
		}
		if address, inc, ok := p.heard(peer.ID); ok && inc > peer.Incarnation {
			peer.Address, peer.Incarnation = address, inc
		}
		if peer.ID == p.self.ID {
			peer.Address, peer.Incarnation = p.self.Address, p.self.Incarnation
		}
	}
	return peers
}

// All returns all peers: those of the map or, while there is none, those in the book.
func (p *Peers) All() []partition.Peer {
	if m := p.agreed(); m != nil {
		return p.Locate(m.Peers)
	}
	return p.known()
}

func (p *Peers) known() []partition.Peer {
	p.mu.Lock()
	known := slices.Collect(maps.Values(p.book))
	p.mu.Unlock()
	return p.Locate(known)
}

// Others returns all peers but this node; those that are down or leaving come last.
func (p *Peers) Others() []partition.Peer {
	others := slices.DeleteFunc(p.All(), func(peer partition.Peer) bool { return peer.ID == p.self.ID })
	slices.SortStableFunc(others, func(a, b partition.Peer) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Name, b.Name))
	})
	return others
}

// Active returns the other peers that are worth asking. These are neither down nor leaving.
func (p *Peers) Active() []partition.Peer {
	return slices.DeleteFunc(p.Others(), func(peer partition.Peer) bool { return peer.State != partition.Active })
}

// namer is a slog.Handler that replaces the ids of peers by their names, because operators know no ids.
type namer struct {
	slog.Handler
	ms *Member
}

func (n namer) Handle(ctx context.Context, r slog.Record) error {
	m := n.ms.agreed()
	if m == nil {
		return n.Handler.Handle(ctx, r)
	}
	var names []string // id, name, ...
	for _, p := range m.Peers {
		names = append(names, p.ID.String(), p.Name)
	}
	replacer := strings.NewReplacer(names...)
	named := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if kind := a.Value.Kind(); kind == slog.KindString || kind == slog.KindAny {
			a.Value = slog.StringValue(replacer.Replace(a.Value.String()))
		}
		named.AddAttrs(a)
		return true
	})
	return n.Handler.Handle(ctx, named)
}

func (n namer) WithAttrs(attrs []slog.Attr) slog.Handler {
	return namer{n.Handler.WithAttrs(attrs), n.ms}
}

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

// LatestTime returns the latest time that another node of the cluster has; 0 if there is none. all reports
// whether every node that runs has answered and knows the time. A node that has just started may still count
// as down.
func (ms *Member) LatestTime(ctx context.Context) (latest partition.Stamp, all bool) {
	peers := ms.Peers.Others()
	var addresses []string
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	heard := ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{})
	for _, p := range peers {
		h := heard[p.Address]
		switch {
		case errors.Is(h.Err, joinrpc.ErrNoInfo), h.Err != nil && p.State == partition.Active, h.Err == nil && h.Info.AwaitingClock:
			return 0, false
		case h.Err == nil && h.Info.Cluster == ms.Record.Cluster:
			latest = max(latest, h.Info.Stamp)
		}
	}
	return latest, true
}

// othersTimeout is how long a join or leave whose own part is done waits for the other nodes.
const othersTimeout = 10 * time.Second

// WaitForOthers waits, for othersTimeout at most, until these peers of a cluster use a map of that version or
// a later one, in which everything is in place. If this node is in the cluster, it counts, too. After that,
// every node that the user asks shows the whole change.
func (ms *Member) WaitForOthers(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) {
	ctx, cancel := context.WithTimeout(ctx, othersTimeout)
	defer cancel()
	for !ms.othersSettled(ctx, cluster, peers, version) && clock.SleepWithJitter(ctx, lookPause) == nil {
	}
}

// othersSettled asks the peers once. Peers that do not answer do not count.
func (ms *Member) othersSettled(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) bool {
	if ms.Record.Cluster == cluster && !settledSince(ms.SettlingView(ms.UsedMap()), version) {
		return false
	}
	for _, p := range peers {
		info, err := ms.JoinRPC.Info(ctx, p.Address, joinrpc.Request{})
		if err == nil && info.Cluster == cluster && (info.Version < version || !info.Settled) {
			return false
		}
	}
	return true
}
