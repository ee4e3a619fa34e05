// Package transport connects nodes. It carries one-way messages and calls between the members of a cluster,
// the byte streams of Raft, and visits, which are single questions to a node of any cluster. It knows node
// ids and addresses, but not keys, partitions or the meaning of the bodies.
//
// # Connections
//
// Everything comes in at the node's one HTTP port. A connection begins as an HTTP/1.1 Upgrade request to
// Path, in which both sides say who they are (handshake.go). Where nodes have credentials, TLS comes first.
// From then on it carries frames (conn.go), or plain bytes for Raft.
//
// A node dials a peer once for each Lane, when it first has something to send. Its messages and requests
// travel on the connection that it dialled, and the replies come back on the same one. The peer's own
// messages and requests travel on connections that the peer dials. So two nodes have up to six connections,
// and the ones of Raft:
//
//	a -> b   control, small, bulk      a's beacons, messages, requests     b's replies
//	b -> a   control, small, bulk      b's beacons, messages, requests     a's replies
//
// # What is promised
//
// Messages of one sender on one lane arrive in the order sent, and none twice. When a connection breaks, any
// number of the frames last sent are lost, and Handler.Lost says so. The next connection begins only when
// nothing more is delivered from the old one, so no late message follows a newer one. Messages that wait for
// a connection are lost if dialling it fails.
//
// A call whose request was certainly not delivered ends with wire.ErrNotSent. A call whose fate is unknown
// ends with wire.ErrLost. Requests are carried out at the same time, in no order. For a request that may take
// minutes, use Wait.
//
// A connection on which nothing arrives for three keep-alive intervals is closed. So is one whose other end
// lives but takes nothing in for thirty.
//
// # Goroutines
//
// Each connection has two goroutines. One reads, and calls Handler.Message and Handler.CallAtOnce. The other
// one writes. So no other goroutine waits for the network. Each request that Handler.Call carries out has one
// more. Close ends all of them and waits.
package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
)

// Path is where ServeHTTP is mounted on every node's HTTP server.
const Path = "/dht/peer"

type Config struct {
	// Self is who this node is, in one membership of one cluster. Its Node and Cluster are not zero.
	Self Identity
	// Credentials are this node's. If they are nil, everyone who reaches the port may connect.
	Credentials *Credentials
	// Dial opens a connection to host:port. Nil means TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Resolve returns a peer's address from the map, and the incarnation that gave it. It must not block.
	Resolve func(partition.NodeID) (address string, inc partition.Incarnation, ok bool)
	Handler Handler      // required
	Logger  *slog.Logger // may be nil
	// RequestBytes limits the memory of the peers' requests that have no reply yet. Further ones are refused,
	// and their senders get wire.ErrNotSent. Each counts 4 KiB and its body. One is always accepted. 0 means
	// 256 MiB.
	RequestBytes int64
	// FrameBytes limits the memory of large frames that have not arrived completely. Connections with more
	// wait. 0 means 256 MiB.
	FrameBytes int64
}

// Handler gets what arrives at a Transport. Its methods are called from many goroutines. None may call Close,
// which waits for them.
type Handler interface {
	// Message takes a one-way message. Messages of one peer on one lane come in the order sent, one at a
	// time. It must not block, because the connection waits for it. The handler may keep the body.
	Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte)
	// CallAtOnce takes a request if that needs microseconds. It must not block, because the connection waits
	// for it. It either returns the reply, or nil and passes the reply to later, which any goroutine may call
	// and which does not block. With later nil, it takes only requests that it can answer at once. ctx and
	// body are as with Call. False means that nothing has happened, and Call gets the request.
	CallAtOnce(ctx context.Context, lane partition.Lane, body []byte, later func(reply [][]byte)) (reply []byte, taken bool)
	// Call answers a request. Each runs in a goroutine of its own, in no order, and may take its time. ctx
	// ends when the connection is closed, and with it the way back to the caller. For a Wait it also ends
	// with the caller's ctx. The handler may keep the body. The reply is in parts, as with Send. sent, unless
	// nil, is called once nothing reads the reply any more. It must not block.
	Call(ctx context.Context, from partition.NodeID, lane partition.Lane, body []byte) (reply [][]byte, sent func())
	// Visit answers a question of a node that may belong to another cluster. Otherwise it is like Call.
	Visit(ctx context.Context, from Identity, body []byte) (reply []byte)
	// Refused is called when no process listens at the peer's address. As far as one can tell, the peer's
	// process is gone. Neither Refused nor Lost may block.
	Refused(peer partition.NodeID)
	// Lost is called when a connection with the peer that carried messages or calls, to it or from it, is
	// closed, and before anything is delivered from the one that follows. It is also called when a dial for
	// a lane succeeds after a failed one, because the messages that waited for the failed dial are lost.
	Lost(peer partition.NodeID)
}

// Transport connects one node to the others. See the package comment.
type Transport struct {
	cfg      Config
	began    time.Time
	ctx      context.Context // ends with Close
	cancel   context.CancelCauseFunc
	running  sync.WaitGroup // all goroutines
	streams  *streamLayer
	dials    atomic.Uint64       // numbers them
	requests atomic.Int64        // bytes that count towards Config.RequestBytes
	large    *semaphore.Weighted // of Config.FrameBytes

	mu       sync.Mutex // taken before conn.mu
	closed   bool
	peers    map[partition.NodeID]*peer
	conns    map[*conn]bool // all that Close has to close
	accepted int            // connections that others dialled, from the handshake on
}

// New returns a Transport. Connections come with the first Send, Call or request to ServeHTTP.
func New(cfg Config) *Transport {
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.RequestBytes, cfg.FrameBytes = cmp.Or(cfg.RequestBytes, 256<<20), cmp.Or(cfg.FrameBytes, 256<<20)
	t := &Transport{
		cfg:   cfg,
		began: time.Now(),
		large: semaphore.NewWeighted(cfg.FrameBytes),
		peers: make(map[partition.NodeID]*peer),
		conns: make(map[*conn]bool),
	}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.streams = &streamLayer{t: t, accepted: make(chan net.Conn), closed: make(chan struct{})}
	return t
}

// Close closes all connections and waits until no Handler method runs and no goroutine is left. What is not
// yet written is lost.
func (t *Transport) Close() error {
	t.mu.Lock()
	t.closed = true
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	t.streams.Close()
	for _, c := range conns {
		c.close(ErrClosed)
	}
	t.cancel(ErrClosed)
	t.running.Wait()
	return nil
}

// start dials a connection and runs it, in a goroutine. It returns false if the Transport is closed.
func (t *Transport) start(c *conn, dial func() error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.startLocked(c, dial)
}

func (t *Transport) startLocked(c *conn, dial func() error) bool {
	if t.closed {
		return false
	}
	t.conns[c] = true
	t.running.Go(func() {
		defer t.finish(c)
		if err := dial(); err != nil {
			c.close(err)
			return
		}
		c.run()
	})
	return true
}

// beginAccepted counts a connection that another node dials, until endAccepted. It returns false if there are
// too many, or if the Transport is closed.
func (t *Transport) beginAccepted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.accepted == maxAccepted {
		return false
	}
	t.accepted++
	t.running.Add(1)
	return true
}

func (t *Transport) endAccepted() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.accepted--
	t.running.Done()
}

// StreamLayer returns the connections for Raft's own transport, which carry bytes instead of frames. A
// raft.ServerAddress is a NodeID as its String method writes it. Close closes them, and refuses others.
func (t *Transport) StreamLayer() raft.StreamLayer { return t.streams }

type streamLayer struct {
	t        *Transport
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once // closes closed
}

// raftStream is a net.Conn for Raft. Closing it closes the connection that it belongs to.
type raftStream struct {
	net.Conn
	c *conn
}

func (s raftStream) Close() error {
	s.c.close(errDone)
	return nil
}

func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case s := <-l.accepted:
		return s, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial opens a stream to the node whose id the address is.
func (l *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, err := partition.ParseNodeID(string(address))
	if err != nil {
		return nil, err
	}
	c := newConn(l.t, kindRaft, id, true)
	if !l.t.start(c, func() error { return l.t.dialPeer(c, 0) }) {
		return nil, ErrClosed
	}
	timer := time.AfterFunc(timeout, func() { c.close(context.DeadlineExceeded) })
	select {
	case <-c.opened:
	case <-c.ctx.Done():
	}
	if !timer.Stop() || c.ctx.Err() != nil {
		return nil, fmt.Errorf("raft stream to %v: %w", id, context.Cause(c.ctx))
	}
	return raftStream{c.nc, c}, nil
}

// run is conn.run for a stream. It hands an accepted one to Accept, and waits until Raft or Close closes it.
func (l *streamLayer) run(c *conn) {
	if !c.dialled {
		select {
		case l.accepted <- raftStream{c.nc, c}:
		case <-c.ctx.Done():
		case <-l.closed:
		}
	}
	select {
	case <-c.ctx.Done():
	case <-l.closed:
		c.close(errDone)
	}
}

func (l *streamLayer) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *streamLayer) Addr() net.Addr { return raftAddr(l.t.cfg.Self.Node.String()) }

type raftAddr string

func (raftAddr) Network() string  { return "dht" }
func (a raftAddr) String() string { return string(a) }

const (
	// redialPause is the least time between the starts of two dials for the same lane of a peer.
	redialPause = 200 * time.Millisecond
	// maxPeers is how many nodes a Transport remembers. Above that it forgets the ones without a connection.
	maxPeers = 4096
	// maxAccepted is how many connections that others dialled may be open.
	maxAccepted = 8192
)

var errNoAddress = errors.New("no address is known for the peer")

// peer is another node of the cluster. It has what that node said of itself, and the connections with it, one
// a lane in each direction. Transport.mu guards it.
type peer struct {
	heard    Identity // what it said of itself last; zero if it said nothing yet
	dialled  [partition.Lanes]*conn
	accepted [partition.Lanes]*conn
	redial   [partition.Lanes]time.Time
	failure  string // how the last dial failed, which is logged once; empty if it succeeded
	unsent   bool   // the last dial for a lane has failed, so the messages that waited for it are lost
}

// peerLocked returns the peer with that id, and adds it if it is new.
func (t *Transport) peerLocked(id partition.NodeID) *peer {
	p := t.peers[id]
	if p == nil {
		if len(t.peers) >= maxPeers {
			none := [partition.Lanes]*conn{}
			maps.DeleteFunc(t.peers, func(_ partition.NodeID, p *peer) bool { return p.dialled == none && p.accepted == none })
		}
		p = &peer{}
		t.peers[id] = p
	}
	return p
}

// dialPeer dials a connection to a peer, after a pause.
func (t *Transport) dialPeer(c *conn, pause time.Duration) error {
	select {
	case <-time.After(pause):
	case <-c.ctx.Done():
		return context.Cause(c.ctx)
	}
	err := errNoAddress
	if address, ok := t.address(c.peer); ok {
		err = t.dial(c, address)
	}
	t.logFailure(c.peer, err)
	return err
}

// logFailure says why a dial has failed, unless the one before failed in the same way. While a peer is cut
// off, many dials fail each second. Network errors cannot be compared by their texts, which have a port.
func (t *Transport) logFailure(id partition.NodeID, err error) {
	failure, level := "", slog.LevelWarn
	var network net.Error
	var refusal *Refusal
	switch {
	case err == nil:
	case errors.Is(err, syscall.ECONNREFUSED): // its process has ended, and the log of the peers says so
		failure, level = "refused", slog.LevelDebug
	case errors.As(err, &network): // it may be starting, or its machine is off
		failure, level = "network", slog.LevelInfo
	case errors.As(err, &refusal) && refusal.Status == http.StatusMisdirectedRequest: // it has restarted empty
		failure, level = err.Error(), slog.LevelInfo
	default:
		failure = err.Error()
	}
	t.mu.Lock()
	p := t.peerLocked(id)
	isNew := failure != "" && failure != p.failure && !t.closed
	p.failure = failure
	t.mu.Unlock()
	if isNew {
		t.cfg.Logger.Log(context.Background(), level, "cannot connect", "peer", id, "error", err)
	}
}

// Heard returns the address that a peer gave in its latest handshake, and the incarnation that gave it.
func (t *Transport) Heard(peer partition.NodeID) (address string, inc partition.Incarnation, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[peer]
	if p == nil || p.heard.Address == "" {
		return "", 0, false
	}
	return p.heard.Address, p.heard.Incarnation, true
}

// address returns where to dial a peer. The peer has said so, unless the map knows a later incarnation.
func (t *Transport) address(peer partition.NodeID) (string, bool) {
	heard, heardInc, ok := t.Heard(peer)
	mapped, mappedInc, inMap := t.cfg.Resolve(peer)
	if inMap && (!ok || mappedInc > heardInc) {
		return mapped, true
	}
	return heard, ok
}

// noteIdentity notes what the other end of c has said of itself. If that is a new incarnation of a peer, the
// connections with earlier ones are closed. If it is an earlier one itself, noteIdentity returns errStale.
//
// An incarnation that a node claims counts only while it is connected, and never against the one that the map
// has. Otherwise a node that claims one too high would keep the real one out for good.
func (t *Transport) noteIdentity(c *conn, id Identity) error {
	_, inc, inMap := t.cfg.Resolve(id.Node)
	t.mu.Lock()
	c.remote, c.mapped = id, inMap && inc == id.Incarnation
	if id.Cluster != t.cfg.Self.Cluster || id.Node == t.cfg.Self.Node {
		t.mu.Unlock()
		return nil
	}
	if t.isStaleLocked(c) {
		t.mu.Unlock()
		return errStale
	}
	t.peerLocked(id.Node).heard = id
	stale := t.othersLocked(c, func(inc partition.Incarnation) bool { return inc < id.Incarnation })
	t.mu.Unlock()
	for _, other := range stale {
		other.close(errStale)
	}
	return nil
}

// isStaleLocked reports whether a later incarnation of the node at the other end of c is connected.
func (t *Transport) isStaleLocked(c *conn) bool {
	later := func(inc partition.Incarnation) bool { return inc > c.remote.Incarnation }
	return !c.mapped && len(t.othersLocked(c, later)) > 0
}

// othersLocked returns the other connections with the same node as c, in any of its incarnations.
func (t *Transport) othersLocked(c *conn, which func(partition.Incarnation) bool) (others []*conn) {
	for other := range t.conns {
		r := other.remote
		if r.Node == c.remote.Node && r.Cluster == c.remote.Cluster && which(r.Incarnation) && other.ctx.Err() == nil {
			others = append(others, other)
		}
	}
	return others
}

// claimLane makes an accepted connection the one for its peer and lane. If an earlier one still exists,
// claimLane returns that and changes nothing. If there is a later one, ok is false.
func (t *Transport) claimLane(c *conn) (earlier *conn, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.kind == c.lane.String() {
		if t.isStaleLocked(c) {
			return nil, false
		}
		p := t.peerLocked(c.peer)
		if other := p.accepted[c.lane]; other != nil {
			return other, other.remote.Incarnation != c.remote.Incarnation || other.serial < c.serial
		}
		p.accepted[c.lane] = c
	}
	t.conns[c] = true
	return nil, true
}

// detach removes c, so that the next Send or Call dials a new connection.
func (t *Transport) detach(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[c.peer]; p != nil && p.dialled[c.lane] == c {
		p.dialled[c.lane] = nil
	}
}

// finish makes room for the next connection that the peer dials. Nothing is delivered from c any more.
func (t *Transport) finish(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns, c)
	if p := t.peers[c.peer]; p != nil && p.accepted[c.lane] == c {
		p.accepted[c.lane] = nil
	}
	close(c.stopped)
}
