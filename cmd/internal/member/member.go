package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
	"pipelinedht/transport"
)

type Config struct {
	Record Record
	Raft   fsm.Config       // what the node knows of it; Open adds the rest
	Host   host.Config      // the same; ReplyBytes is also the memory for large values on their way from other nodes
	Net    transport.Config // the same

	Logger *slog.Logger

	// Stopping ends when the node is about to stop.
	Stopping context.Context
	// HandleJoinRPC answers the question of a node of any cluster.
	HandleJoinRPC func(ctx context.Context, m *Member, from transport.Identity, req joinrpc.Request) joinrpc.Response
	// Contacts returns addresses where the cluster may be besides those that it knows itself.
	Contacts func(context.Context) []string
	// Stalled is told why the cluster can decide nothing; nil: it can, or soon will. It is called at each
	// change, and after each roll call that confirms a loss.
	Stalled func(error)
	// Over is told that the cluster has no place for the node any more: ErrRemoved or ErrRecovered.
	Over func(m *Member, reason error)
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
	Peers   *AddressBook    // where the others are
	Quorum  *Quorum         // whether the cluster can decide something
	JoinRPC *joinrpc.Client // asks nodes of any cluster
	Log     *slog.Logger
	// clearOriginStamps must be called before the copies get records with old versions. A joining node brings such
	// records, and so does a backup. The origin of a copy says that records up to a version came from another
	// cluster. When this node joins that cluster again, the records would be taken for known, and would be
	// lost. clearOriginStamps deletes that version. Then that cluster gets all that this node has, also what was
	// deleted there meanwhile.
	clearOriginStamps func() error

	cfg        Config
	net        *transport.Transport
	started    atomic.Bool                           // Raft is set; Peers need the map earlier
	host       atomic.Pointer[host.Host]             // the copies; nil before Start
	hostOpened chan struct{}                         // closed when host is set
	keep       atomic.Pointer[map[partition.ID]bool] // see KeepOnly; nil if the node does not leave
	downtime
	caughtUp atomic.Bool // see IsCaughtUp
	hasLeft  atomic.Bool // WaitUntilRemoved has seen the removal, which the node's own map may never show

	ended context.Context         // ends once the node has no place in the cluster any more
	end   context.CancelCauseFunc // ends over, and with it all that waits for the cluster, by ErrRemoved or ErrRecovered

	ctx    context.Context // of everything that the membership starts
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
}

// Open starts the connections and Raft. Other nodes connect by ServeHTTP.
func Open(cfg Config) (*Member, error) {
	r := cfg.Record
	mb := &Member{Record: r, cfg: cfg, hostOpened: make(chan struct{})}
	mb.clearOriginStamps = sync.OnceValue(func() error {
		return cfg.Host.Store.ClearOriginStamps(r.Generation, func(partition.ID) bool { return true })
	})
	mb.Log = slog.New(nameHandler{cfg.Logger.Handler(), mb})
	mb.ctx, mb.cancel = context.WithCancelCause(context.Background())
	mb.ended, mb.end = context.WithCancelCause(context.Background())
	address := cfg.Raft.Address
	self := partition.Peer{ID: r.Node, Name: cfg.Raft.Name, Address: address, Incarnation: r.Incarnation}
	mb.Peers = &AddressBook{self: self, agreedMap: mb.agreedMap, entries: make(map[partition.NodeID]partition.Peer)}
	c := cfg.Net
	c.Self = transport.Identity{Cluster: r.Cluster, Node: r.Node, Incarnation: r.Incarnation, Address: address}
	c.Resolve, c.Handler, c.Logger = mb.Peers.addressOf, handler{mb}, mb.Log
	c.RequestBytes, c.FrameBytes = cfg.Host.ReplyBytes, cfg.Host.ReplyBytes
	mb.net = transport.New(c)
	mb.Peers.lastHandshake = mb.net.Heard
	mb.JoinRPC = &joinrpc.Client{Net: mb.net, Address: address, Log: mb.Log, Self: func() joinrpc.Response {
		return cfg.HandleJoinRPC(mb.ctx, mb, transport.Identity{}, joinrpc.Request{Kind: joinrpc.GetInfo})
	}}
	raft, err := fsm.Open(cfg.raftConfig(mb.net, mb.Log))
	if err != nil {
		mb.cancel(err)
		return nil, errors.Join(fmt.Errorf("open Raft for cluster %s: %w", r.Cluster, err), mb.net.Close())
	}
	mb.Raft = raft
	mb.Quorum = &Quorum{self: self, raft: raft, runRollCall: mb.runRollCall, report: cfg.Stalled, log: mb.Log}
	if recorded := raft.Recorded(); recorded != nil {
		mb.Peers.add(recorded.Peers)
	}
	mb.started.Store(true)
	mb.wg.Go(mb.followMap)
	return mb, nil
}

// agreedMap returns the present map; nil while there is none.
func (mb *Member) agreedMap() *partition.Map {
	if !mb.started.Load() {
		return nil
	}
	return mb.Raft.Map()
}

func (cfg *Config) raftConfig(net *transport.Transport, log *slog.Logger) fsm.Config {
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
func (mb *Member) Start(ctx context.Context) error {
	mb.wg.Go(mb.watchEviction)
	memberCtx, cancel := mb.WhileMember(ctx)
	defer cancel()
	err := mb.openHost(memberCtx)
	if err == nil {
		err = mb.Raft.Up(memberCtx)
	}
	if err == nil {
		mb.wg.Go(mb.reportAfterUpgrade)
	}
	if errors.Is(err, fsm.ErrUnknownPeer) || errors.Is(err, fsm.ErrClosed) {
		<-memberCtx.Done() // watch finds out why
	}
	if memberCtx.Err() != nil {
		return context.Cause(memberCtx)
	}
	return err
}

// openHost waits for a map and starts the copies. They wait for a map with this start.
func (mb *Member) openHost(ctx context.Context) error {
	if _, err := mb.Raft.WaitFor(ctx, func(*partition.Map) bool { return true }); err != nil {
		return fmt.Errorf("wait for the partition map: %w", err)
	}
	c, r := mb.cfg.Host, &mb.Record
	c.Self, c.Incarnation, c.Generation = r.Node, r.Incarnation, r.Generation
	c.Net, c.Cluster, c.Logger = mb.net, mb.Raft, mb.Log
	c.Keep, c.WhyUnserved = mb.KeepsReplica, mb.whyUnserved
	if r.Bootstrap != nil && r.Bootstrap.Left {
		c.Tombstones = 1 // while the node stands alone
	}
	h, err := host.Open(c)
	if err != nil {
		return fmt.Errorf("open the replicas: %w", err)
	}
	mb.host.Store(h)
	close(mb.hostOpened)
	return nil
}

func (mb *Member) ServeHTTP(w http.ResponseWriter, r *http.Request) { mb.net.ServeHTTP(w, r) }

// Go runs f, whose ctx ends when the membership closes. Close waits for it.
func (mb *Member) Go(f func(ctx context.Context)) { mb.wg.Go(func() { f(mb.ctx) }) }

func (mb *Member) Close() error {
	mb.cancel(ErrClosed)
	var errs []error
	if h := mb.host.Load(); h != nil {
		errs = append(errs, h.Close())
	}
	errs = append(errs, mb.Raft.Close(), mb.net.Close())
	mb.wg.Wait()
	return errors.Join(errs...)
}

// UsedMap returns the map that the copies and the router use, which may be a little older than Raft's. The
// caller knows that there is a map.
func (mb *Member) UsedMap() *partition.Map {
	if h := mb.host.Load(); h != nil {
		if m := h.Map(); m != nil {
			return m
		}
	}
	return mb.Raft.Map()
}

func (mb *Member) IsPeer() bool {
	return mb.Raft.Map().HasPeer(mb.Record.Node)
}

// IsStaying reports whether the map has the node as a peer that does not leave.
func IsStaying(m *partition.Map, id partition.NodeID) bool {
	p, ok := m.Peer(id)
	return ok && p.State != partition.Leaving
}

func (mb *Member) IsStandalone() bool {
	m := mb.Raft.Map()
	return m != nil && len(m.Peers) == 1 && m.Peers[0].ID == mb.Record.Node
}

// followMap keeps up to date what the membership knows from the map, until the membership closes. Just after
// a restart, the map may be older than the address book. So a map counts only with this start.
func (mb *Member) followMap() {
	last := new(partition.Map)
	for {
		m, err := mb.Raft.WaitFor(mb.ctx, func(m *partition.Map) bool {
			return m.Version > last.Version && m.IsUpIn(mb.Record.Node, mb.Record.Incarnation)
		})
		if err != nil {
			return
		}
		if last.Version > 0 { // otherwise all of them would be new
			mb.logEvents(last.Version, m.Version)
		}
		last = m
		mb.downtime.observe(m)
		if SettledFor(mb.SettlingView(m), mb.Record.Node) { // IsCaughtUp may not be called before the next node is lost
			mb.caughtUp.Store(true)
		}
		mb.Peers.syncWithMap(m)
	}
}

func (mb *Member) Name() string { return mb.cfg.Raft.Name }

// Host returns the copies; nil before Start has opened them.
func (mb *Member) Host() *host.Host { return mb.host.Load() }
