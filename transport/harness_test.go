package transport_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// handler is a Handler made of functions. With a nil function, a request is echoed and anything else is ignored.
type handler struct {
	message func(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte)
	atOnce  func(body []byte) bool // true: CallAtOnce echoes the request
	later   func(body []byte, reply func([][]byte)) bool
	call    func(ctx context.Context, from partition.NodeID, lane partition.Lane, body []byte) []byte
	sent    func() // called after each reply, if not nil
	visit   func(ctx context.Context, from transport.Identity, body []byte) []byte
	refused func(peer partition.NodeID)
	lost    func(peer partition.NodeID)
}

func (h *handler) Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
	if h.message != nil {
		h.message(from, inc, lane, body)
	}
}

func (h *handler) CallAtOnce(_ context.Context, _ partition.Lane, body []byte, later func([][]byte)) ([]byte, bool) {
	switch {
	case h.later != nil && later != nil && h.later(body, later):
		return nil, true
	case h.atOnce != nil && h.atOnce(body):
		return append([]byte{}, body...), true
	}
	return nil, false
}

func (h *handler) Call(ctx context.Context, from partition.NodeID, lane partition.Lane, body []byte) ([][]byte, func()) {
	if h.call != nil {
		body = h.call(ctx, from, lane, body)
	}
	return [][]byte{body}, h.sent
}

func (h *handler) Visit(ctx context.Context, from transport.Identity, body []byte) []byte {
	if h.visit == nil {
		return body
	}
	return h.visit(ctx, from, body)
}

func (h *handler) Refused(peer partition.NodeID) {
	if h.refused != nil {
		h.refused(peer)
	}
}

func (h *handler) Lost(peer partition.NodeID) {
	if h.lost != nil {
		h.lost(peer)
	}
}

// addressBook stands in for the partition map in Config.Resolve.
type addressBook struct {
	mu      sync.Mutex
	entries map[partition.NodeID]transport.Identity
}

func newAddressBook() *addressBook {
	return &addressBook{entries: make(map[partition.NodeID]transport.Identity)}
}

func (b *addressBook) set(id transport.Identity) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.entries[id.Node] = id
}

func (b *addressBook) resolve(id partition.NodeID) (string, partition.Incarnation, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.entries[id]
	return e.Address, e.Incarnation, ok
}

const testCluster partition.ClusterID = 0xc1

// ours and theirs are the credentials of two clusters.
var (
	ours   = secretCredentials("the secret of one cluster")
	theirs = secretCredentials("the secret of another one")
)

func secretCredentials(secret string) *transport.Credentials {
	c, err := transport.NewCredentials(transport.CredentialsConfig{Secret: secret})
	if err != nil {
		panic(err)
	}
	return c
}

// node is a Transport behind an HTTP server of its own.
type node struct {
	*transport.Transport
	id        transport.Identity
	addresses *addressBook
	server    *http.Server
}

// startNode starts a node on the loopback interface and adds it to b. edit, if not nil, changes its Config first.
func startNode(t testing.TB, b *addressBook, id partition.NodeID, h *handler, edit func(*transport.Config)) *node {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return serveNode(t, b, l, id, h, edit)
}

func serveNode(t testing.TB, b *addressBook, l net.Listener, id partition.NodeID, h *handler, edit func(*transport.Config)) *node {
	t.Helper()
	cfg := transport.Config{
		Self:    transport.Identity{Cluster: testCluster, Node: id, Incarnation: 1, Address: l.Addr().String()},
		Resolve: b.resolve,
		Handler: h,
	}
	if edit != nil {
		edit(&cfg)
	}

	n := &node{Transport: transport.New(cfg), id: cfg.Self, addresses: b}
	mux := http.NewServeMux()
	mux.Handle(transport.Path, n.Transport)
	n.server = &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	if cfg.Credentials != nil {
		l = &transport.Listener{Listener: l, Credentials: cfg.Credentials, Logger: slog.New(slog.DiscardHandler)}
	}

	served := make(chan struct{})
	go func() {
		defer close(served)
		n.server.Serve(l)
	}()
	t.Cleanup(func() {
		n.stop()
		<-served
	})

	b.set(cfg.Self)
	return n
}

// stop stops the node as if its process were killed. It may be called twice.
func (n *node) stop() {
	n.server.Close()
	n.Transport.Close()
}

func numbered(i int) []byte { return fmt.Appendf(nil, "%08d", i) }

type received struct {
	from partition.NodeID
	inc  partition.Incarnation
	lane partition.Lane
	body []byte
}

// collect returns a handler that passes messages to a channel.
func collect(size int) (*handler, <-chan received) {
	ch := make(chan received, size)
	return &handler{message: func(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
		ch <- received{from, inc, lane, body}
	}}, ch
}

// startPiped starts a node on a pipenet.Net, with mutual TLS.
func startPiped(t testing.TB, n *pipenet.Net, b *addressBook, id partition.NodeID, inc partition.Incarnation, h *handler) *node {
	t.Helper()
	l := n.Listen(fmt.Sprintf("node%d:%d", id, inc))
	return serveNode(t, b, l, id, h, func(c *transport.Config) {
		c.Self.Incarnation = inc
		c.Dial = n.Dial
		c.Credentials = ours
	})
}

// startWithCredentials starts a node on a pipenet.Net, with credentials of its own.
func startWithCredentials(t testing.TB, network *pipenet.Net, b *addressBook, id partition.NodeID, cfg transport.CredentialsConfig) *node {
	t.Helper()
	c, err := transport.NewCredentials(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return serveNode(t, b, network.Listen("node"+id.String()+":1"), id, &handler{}, func(cfg *transport.Config) {
		cfg.Dial, cfg.Credentials = network.Dial, c
	})
}

// expectConnectivity checks that each of two nodes can open a new connection to the other.
func expectConnectivity(t *testing.T, one, two *node) {
	t.Helper()
	for _, pair := range [][2]*node{{one, two}, {two, one}} {
		if _, _, err := pair[0].Visit(t.Context(), pair[1].id.Address, []byte("x")); err != nil {
			t.Errorf("node %v visits %v: %v", pair[0].id.Node, pair[1].id.Node, err)
		}
	}
}
