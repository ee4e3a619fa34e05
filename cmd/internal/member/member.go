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

func (ms *Member) Name() string { return ms.cfg.Raft.Name }

// Host returns the copies; nil before Start has opened them.
func (ms *Member) Host() *host.Host { return ms.host.Load() }
