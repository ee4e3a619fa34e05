package client

import (
	"context"
	"crypto/tls"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// idleConnections limits the idle connections that a Client keeps per node. If the limit were below the number of
// concurrent calls, the Client would keep closing and reopening connections.
const idleConnections = 1024

// maxIdleTime is how long the Client keeps an unused connection. A node closes it after 3 minutes, and a write that is in
// transit at that moment could end with an unknown outcome.
const maxIdleTime = 2 * time.Minute

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// pool has the nodes and connections that a Client shares with its copies.
type pool struct {
	seeds     []string // the addresses passed to New
	fence     *labelFence
	tlsErr    error // why the TLS settings could not be loaded
	wallClock func() time.Time

	transport *http.Transport
	// probes and singleUse return lazily created clones of transport. The first gives probes their own connections, and
	// the second never reuses a connection.
	probes, singleUse func() *http.Transport
	dials             atomic.Uint64 // how many connections were opened
	handoffs          *handoffs

	mu         sync.Mutex
	nodes      map[[2]string]*node // by scheme and address
	probeCtx   context.Context     // shared by all probes; nil until needed, and after close
	stopProbes context.CancelCauseFunc
}

func newPool(seeds []string, tlsCfg *tls.Config, tlsErr error) *pool {
	p := &pool{seeds: seeds, fence: &labelFence{given: seeds}, wallClock: time.Now, handoffs: newHandoffs(), nodes: make(map[[2]string]*node)}
	p.transport = &http.Transport{MaxIdleConnsPerHost: idleConnections, DisableCompression: true, ExpectContinueTimeout: time.Second}
	p.transport.DialContext = p.counted(newDialer().DialContext)
	p.transport.IdleConnTimeout = maxIdleTime
	p.transport.TLSClientConfig, p.tlsErr = withSessionCache(tlsCfg, tls.NewLRUClientSessionCache(0)), tlsErr

	copyTransport := func(isSingleUse bool) func() *http.Transport {
		return sync.OnceValue(func() *http.Transport {
			t := p.transport.Clone()
			t.TLSHandshakeTimeout = connectTimeout // handshakes outlive their requests, and would pile up at a frozen node
			t.IdleConnTimeout = idleTimeout
			t.DisableKeepAlives = isSingleUse
			return t
		})
	}
	p.probes, p.singleUse = copyTransport(false), copyTransport(true)
	return p
}

// withSessionCache returns a copy of cfg that uses cache to resume TLS sessions, or nil if cfg is nil. A session stands
// for the certificates with which it was established, so two configurations must not share a cache.
func withSessionCache(cfg *tls.Config, cache tls.ClientSessionCache) *tls.Config {
	if cfg == nil {
		return nil
	}
	cfg = cfg.Clone()
	cfg.ClientSessionCache = cache
	return cfg
}

func (p *pool) seedCluster(scheme string) *cluster {
	nodes := make([]*node, len(p.seeds))
	for i, seed := range p.seeds {
		nodes[i] = p.node(scheme, seed)
	}
	return newCluster(nodes...)
}

// counted returns a dial function that counts its connections, and obeys the dialRule of its request.
func (p *pool) counted(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		rule, _ := ctx.Value(dialRuleKey{}).(dialRule)
		conn, err := rule.dial(ctx, dial, network, address)
		if err == nil {
			p.dials.Add(1)
		}
		return conn, err
	}
}

func (p *pool) node(scheme, address string) *node {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := [2]string{scheme, address}
	n := p.nodes[key]
	if n == nil {
		n = &node{pool: p, scheme: scheme, address: address}
		n.limiter.limit, n.batchLimiter.limit = initialLimit, initialLimit
		n.pacer.node, n.sidePacer.node = n, n
		n.rank = rand.Uint64()
		n.hotKeys.byKey = make(map[string]keyLoad)
		p.nodes[key] = n
	}
	return n
}

// probeContext returns the context for a probe, which the next close cancels.
func (p *pool) probeContext() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.probeCtx == nil {
		p.probeCtx, p.stopProbes = context.WithCancelCause(context.Background())
	}
	return p.probeCtx
}

// close cancels the probes without changing any node's health, and closes idle connections. Multiplexed connections
// close as soon as they are idle.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.probeCtx != nil {
		p.stopProbes(errAnswered) // with another cause, an attempt would suspect its node and probe it
		p.probeCtx = nil
		p.probes().CloseIdleConnections()
	}
	for _, n := range p.nodes {
		n.link.close()
	}
	p.transport.CloseIdleConnections()
}
