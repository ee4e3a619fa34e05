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
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
)

// Path is where ServeHTTP is mounted on every node's HTTP server.
const Path = "/dht/peer"

// ErrClosed accompanies wire.ErrNotSent or wire.ErrLost when the Transport was closed.
var ErrClosed = errors.New("transport closed")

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
	cfg          Config
	startedAt    time.Time
	ctx          context.Context // ends with Close
	cancel       context.CancelCauseFunc
	wg           sync.WaitGroup // all goroutines
	streams      *streamLayer
	lastSerial   atomic.Uint64       // numbers them
	requestBytes atomic.Int64        // bytes that count towards Config.RequestBytes
	frameMemory  *semaphore.Weighted // of Config.FrameBytes

	mu      sync.Mutex // taken before conn.mu
	closed  bool
	peers   map[partition.NodeID]*peer
	conns   map[*conn]bool // all that Close has to close
	inbound int            // connections that others dialled, from the handshake on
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
		cfg:         cfg,
		startedAt:   time.Now(),
		frameMemory: semaphore.NewWeighted(cfg.FrameBytes),
		peers:       make(map[partition.NodeID]*peer),
		conns:       make(map[*conn]bool),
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
	t.wg.Wait()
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
	t.wg.Go(func() {
		defer t.finish(c)
		if err := dial(); err != nil {
			c.close(err)
			return
		}
		c.run()
	})
	return true
}

// maxInbound limits the open inbound connections.
const maxInbound = 8192

// acquireInbound counts a connection that another node dials, until releaseInbound. It returns false if there are
// too many, or if the Transport is closed.
func (t *Transport) acquireInbound() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.inbound == maxInbound {
		return false
	}
	t.inbound++
	t.wg.Add(1)
	return true
}

func (t *Transport) releaseInbound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inbound--
	t.wg.Done()
}
