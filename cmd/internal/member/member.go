// Package member is a node's time in one cluster, under one node id: its connections, its part in Raft, and
// its copies. It knows the other peers: where they are, whether they answer, and whether they still count on
// this node.
//
// Package node decides when the node joins and leaves, and what it answers to visitors.
package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
	"pipelinedht/partition/storage"
	"pipelinedht/transport"
)

type Record struct {
	Generation  storage.Generation    `json:"generation"` // of the copies in the store; also numbers the Raft directory
	Node        partition.NodeID      `json:"node"`
	Cluster     partition.ClusterID   `json:"cluster"`
	Incarnation partition.Incarnation `json:"incarnation"` // of the last start; raised before anything is sent
	// HasRaft is true if the Raft directory has been used. If the directory is gone, the node has forgotten
	// its votes and must not go on under this id.
	HasRaft  bool               `json:"has_raft,omitempty"`
	Settings partition.Settings `json:"settings"` // of the cluster, when the membership began
	// Ordered is true if an operator told the node to join this cluster, or to stay alone in it. That counts
	// more than --join.
	Ordered bool `json:"ordered,omitempty"`
	// Bootstrap is set if the cluster began with this node.
	Bootstrap *Bootstrap `json:"bootstrap,omitempty"`
}

// StartAgain raises the incarnation. It goes by the time of day, because the directory may have been put back
// to an earlier moment. After that moment, the node may have used higher incarnations, and it must not use
// them again. Otherwise its new operations would be taken for the old ones, and would not be carried out.
func (r *Record) StartAgain() {
	r.Incarnation = max(r.Incarnation+1, partition.Incarnation(time.Now().UnixMilli()))
}

// Bootstrap says what a cluster of one begins with.
type Bootstrap struct {
	Stamp partition.Stamp `json:"stamp"` // all versions that the cluster gives are above it
	// Left is true if the node has left another cluster, and may have kept copies. Deletes then leave
	// tombstones, so that they count when the node joins that cluster again.
	Left bool `json:"left,omitempty"`
	// Version is of the last map of that cluster that the node knows, and Node its id there. See AdmitLost.
	Version partition.Version `json:"version,omitempty"`
	Node    partition.NodeID  `json:"node,omitempty"`
	// HalfImported is the cluster that the node left during its import. Any of its keys may be there.
	HalfImported partition.ClusterID `json:"half_imported,omitempty"`
}

type Config struct {
	Record Record
	Raft   fsm.Config       // what the node knows of it; Open adds the rest
	Host   host.Config      // the same; ReplyBytes is also the memory for large values on their way from other nodes
	Net    transport.Config // the same

	Logger *slog.Logger

	// Stopping ends when the node is about to stop.
	Stopping context.Context
	// HandleJoinRPC answers the question of a node of any cluster.
	HandleJoinRPC func(ctx context.Context, m *Member, from transport.Identity, q joinrpc.Request) joinrpc.Response
	// Contacts returns addresses where the cluster may be besides those that it knows itself.
	Contacts func(context.Context) []string
	// Stalled is told why the cluster can decide nothing; nil: it can, or soon will. It is called at each
	// change, and after each roll call that confirms a loss.
	Stalled func(error)
	// Over is told that the cluster has no place for the node any more: ErrRemoved or ErrRecovered.
	Over func(m *Member, why error)
}

// Member is this node's part in one cluster, while it runs. It goes through these states:
//
//	open       connections and Raft run, the copies do not      Open
//	serving    the copies run, and the gate may be open         Start
//	over       the cluster has no place for the node any more   watch
//	closed                                                      Close
//
// A membership may be over though the node has not asked for it. Then an operator has forgotten the node, or
// recovered the cluster without it. The node keeps its data and refuses requests until dht leave.
type Member struct {
	Record  Record
	Raft    *fsm.Raft
	Peers   *Peers          // where the others are
	Quorum  *Quorum         // whether the cluster can decide something
	JoinRPC *joinrpc.Client // asks nodes of any cluster
	Log     *slog.Logger
	// admitOld must be called before the copies get records with old versions. A joining node brings such
	// records, and so does a backup. The origin of a copy says that records up to a version came from another
	// cluster. When this node joins that cluster again, the records would be taken for known, and would be
	// lost. admitOld deletes that version. Then that cluster gets all that this node has, also what was
	// deleted there meanwhile.
	admitOld func() error

	cfg       Config
	net       *transport.Transport
	started   atomic.Bool                           // Raft is set; Peers need the map earlier
	host      atomic.Pointer[host.Host]             // the copies; nil before Start
	hasCopies chan struct{}                         // closed when host is set
	keep      atomic.Pointer[map[partition.ID]bool] // see KeepOnly; nil if the node does not leave
	seen
	caughtUp atomic.Bool // see IsCaughtUp
	hasLeft  atomic.Bool // WaitUntilRemoved has seen the removal, which the node's own map may never show

	over context.Context         // ends once the node has no place in the cluster any more
	end  context.CancelCauseFunc // ends over, and with it all that waits for the cluster, by ErrRemoved or ErrRecovered

	ctx    context.Context // of everything that the membership starts
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
}

// Open starts the connections and Raft. Other nodes connect by ServeHTTP.
func Open(cfg Config) (*Member, error) {
	r := cfg.Record
	ms := &Member{Record: r, cfg: cfg, hasCopies: make(chan struct{})}
	ms.admitOld = sync.OnceValue(func() error {
		return cfg.Host.Store.ClearOriginStamps(r.Generation, func(partition.ID) bool { return true })
	})
	ms.Log = slog.New(namer{cfg.Logger.Handler(), ms})
	ms.ctx, ms.cancel = context.WithCancelCause(context.Background())
	ms.over, ms.end = context.WithCancelCause(context.Background())
	address := cfg.Raft.Address
	self := partition.Peer{ID: r.Node, Name: cfg.Raft.Name, Address: address, Incarnation: r.Incarnation}
	ms.Peers = &Peers{self: self, agreed: ms.agreed, book: make(map[partition.NodeID]partition.Peer)}
	c := cfg.Net
	c.Self = transport.Identity{Cluster: r.Cluster, Node: r.Node, Incarnation: r.Incarnation, Address: address}
	c.Resolve, c.Handler, c.Logger = ms.Peers.addressOf, handler{ms}, ms.Log
	c.RequestBytes, c.FrameBytes = cfg.Host.ReplyBytes, cfg.Host.ReplyBytes
	ms.net = transport.New(c)
	ms.Peers.heard = ms.net.Heard
	ms.JoinRPC = &joinrpc.Client{Net: ms.net, Address: address, Log: ms.Log, Self: func() joinrpc.Response {
		return cfg.HandleJoinRPC(ms.ctx, ms, transport.Identity{}, joinrpc.Request{Kind: joinrpc.GetInfo})
	}}
	raft, err := fsm.Open(cfg.raft(ms.net, ms.Log))
	if err != nil {
		ms.cancel(err)
		return nil, errors.Join(fmt.Errorf("open Raft for cluster %s: %w", r.Cluster, err), ms.net.Close())
	}
	ms.Raft = raft
	ms.Quorum = &Quorum{self: self, raft: raft, callRoll: ms.callRoll, report: cfg.Stalled, log: ms.Log}
	if recorded := raft.Recorded(); recorded != nil {
		ms.Peers.add(recorded.Peers)
	}
	ms.started.Store(true)
	ms.wg.Go(ms.followMap)
	return ms, nil
}

// agreed returns the present map; nil while there is none.
func (ms *Member) agreed() *partition.Map {
	if !ms.started.Load() {
		return nil
	}
	return ms.Raft.Map()
}

func (cfg *Config) raft(net *transport.Transport, log *slog.Logger) fsm.Config {
	c, r := cfg.Raft, &cfg.Record
	c.Cluster, c.Self, c.Incarnation = r.Cluster, r.Node, r.Incarnation
	c.Streams, c.Caller, c.Logger = net.StreamLayer(), net, log
	if r.Bootstrap != nil {
		c.Bootstrap, c.Stamp = &r.Settings, r.Bootstrap.Stamp
	}
	return c
}

// Start starts the copies, and returns when the cluster's map has the node's present start. If the membership
// ends before, the error is the cause: see WhileMember.
func (ms *Member) Start(ctx context.Context) error {
	ms.wg.Go(ms.watch)
	member, cancel := ms.WhileMember(ctx)
	defer cancel()
	err := ms.openCopies(member)
	if err == nil {
		err = ms.Raft.Up(member)
	}
	if err == nil {
		ms.wg.Go(ms.reportAfterUpgrade)
	}
	if errors.Is(err, fsm.ErrUnknownPeer) || errors.Is(err, fsm.ErrClosed) {
		<-member.Done() // watch finds out why
	}
	if member.Err() != nil {
		return context.Cause(member)
	}
	return err
}

// reportAfterUpgrade reports the node's zone and weight again once all nodes have a release that knows them.
// That may be long after the start.
func (ms *Member) reportAfterUpgrade() {
	for _, level := range []partition.Level{partition.ZoneLevel, partition.CapacityLevel} {
		_, err := ms.Raft.WaitFor(ms.ctx, func(m *partition.Map) bool { return m.Level >= level })
		if err == nil {
			err = ms.Raft.Up(ms.ctx)
		}
		if err != nil && ms.ctx.Err() == nil {
			ms.Log.Warn("cannot report the node's zone and weight to the cluster", "error", err)
		}
	}
}

// openCopies waits for a map and starts the copies. They wait for a map with this start.
func (ms *Member) openCopies(ctx context.Context) error {
	if _, err := ms.Raft.WaitFor(ctx, func(*partition.Map) bool { return true }); err != nil {
		return fmt.Errorf("wait for the partition map: %w", err)
	}
	c, r := ms.cfg.Host, &ms.Record
	c.Self, c.Incarnation, c.Generation = r.Node, r.Incarnation, r.Generation
	c.Net, c.Cluster, c.Logger = ms.net, ms.Raft, ms.Log
	c.Keep, c.WhyUnserved = ms.KeepsReplica, ms.whyUnserved
	if r.Bootstrap != nil && r.Bootstrap.Left {
		c.Tombstones = 1 // while the node stands alone
	}
	h, err := host.Open(c)
	if err != nil {
		return fmt.Errorf("open the replicas: %w", err)
	}
	ms.host.Store(h)
	close(ms.hasCopies)
	return nil
}

func (ms *Member) ServeHTTP(w http.ResponseWriter, r *http.Request) { ms.net.ServeHTTP(w, r) }

// Go runs f, whose ctx ends when the membership closes. Close waits for it.
func (ms *Member) Go(f func(ctx context.Context)) { ms.wg.Go(func() { f(ms.ctx) }) }

func (ms *Member) Close() error {
	ms.cancel(ErrClosed)
	var errs []error
	if h := ms.host.Load(); h != nil {
		errs = append(errs, h.Close())
	}
	errs = append(errs, ms.Raft.Close(), ms.net.Close())
	ms.wg.Wait()
	return errors.Join(errs...)
}

// UsedMap returns the map that the copies and the router use, which may be a little older than Raft's. The
// caller knows that there is a map.
func (ms *Member) UsedMap() *partition.Map {
	if h := ms.host.Load(); h != nil {
		if m := h.Map(); m != nil {
			return m
		}
	}
	return ms.Raft.Map()
}

func (ms *Member) IsPeer() bool {
	return ms.Raft.Map().HasPeer(ms.Record.Node)
}

// IsStaying reports whether the map has the node as a peer that does not leave.
func IsStaying(m *partition.Map, id partition.NodeID) bool {
	p, ok := m.Peer(id)
	return ok && p.State != partition.Leaving
}

func (ms *Member) IsStandalone() bool {
	m := ms.Raft.Map()
	return m != nil && len(m.Peers) == 1 && m.Peers[0].ID == ms.Record.Node
}

// IsCaughtUp reports whether all copies that the node should have were in sync, at some time since its start.
func (ms *Member) IsCaughtUp() bool {
	if ms.caughtUp.Load() {
		return true
	}
	// A map from before this start says nothing, because the node may have no copies there.
	if m := ms.UsedMap(); m != nil && m.IsUpIn(ms.Record.Node, ms.Record.Incarnation) && SettledFor(ms.SettlingView(m), ms.Record.Node) {
		ms.caughtUp.Store(true)
	}
	return ms.caughtUp.Load()
}

// KeepsReplica tells the host whether a copy stays in the store when the map has no place for it here any more.
// A leaving node keeps what KeepOnly says. A node that is removed without asking for it keeps
// everything, because it may be the only one with the data, and its operator is told that the data is kept.
// For the same reason a leaving node keeps a stale replica while all in-sync replicas are down.
func (ms *Member) KeepsReplica(p partition.ID) bool {
	m := ms.Raft.Map()
	if keep := ms.keep.Load(); keep != nil {
		return (*keep)[p] || m != nil && countLive(health.View{Map: m}, &m.Table[p]) == 0
	}
	return !IsStaying(m, ms.Record.Node)
}

// KeepOnly says what a node keeps that leaves: the copies of these partitions.
func (ms *Member) KeepOnly(list []partition.ID) {
	keep := make(map[partition.ID]bool, len(list))
	for _, p := range list {
		keep[p] = true
	}
	ms.keep.Store(&keep)
}

// Stay is for a node that does not leave after all.
func (ms *Member) Stay() { ms.keep.Store(nil) }

// followMap keeps up to date what the membership knows from the map, until the membership closes. Just after
// a restart, the map may be older than the address book. So a map counts only with this start.
func (ms *Member) followMap() {
	last := new(partition.Map)
	for {
		m, err := ms.Raft.WaitFor(ms.ctx, func(m *partition.Map) bool {
			return m.Version > last.Version && m.IsUpIn(ms.Record.Node, ms.Record.Incarnation)
		})
		if err != nil {
			return
		}
		if last.Version > 0 { // otherwise all of them would be new
			ms.logEvents(last.Version, m.Version)
		}
		last = m
		ms.seen.note(m)
		if SettledFor(ms.SettlingView(m), ms.Record.Node) { // IsCaughtUp may not be called before the next node is lost
			ms.caughtUp.Store(true)
		}
		ms.Peers.follow(m)
	}
}

// logEvents logs what has happened to the other peers between two versions of the map. None of it is a fault
// of this node. What a cluster cannot cope with has log lines of its own.
func (ms *Member) logEvents(after, until partition.Version) {
	for _, e := range ms.Raft.History() {
		if e.Version > after && e.Version <= until && e.ID != ms.Record.Node {
			ms.Log.Info(e.Name+" "+e.What, "address", e.Address)
		}
	}
}

func (ms *Member) Name() string { return ms.cfg.Raft.Name }
