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
	tlsFiles  *tlsFiles
	wallClock func() time.Time

	transport *http.Transport // the first of transports.main, and the template for later ones
	latest    atomic.Pointer[transports]
	dials     atomic.Uint64 // how many connections were opened
	handoffs  *handoffs

	mu         sync.Mutex
	nodes      map[[2]string]*node // by scheme and address
	probeCtx   context.Context     // shared by all probes; nil until needed, and after close
	stopProbes context.CancelCauseFunc
}

// transports has the HTTP connections that were opened with one version of the TLS files.
type transports struct {
	config *tls.Config // from tlsFiles.current
	main   *http.Transport
	// probes and singleUse return lazily created clones of main. The first gives probes their own connections, and the
	// second never reuses a connection.
	probes, singleUse func() *http.Transport
}

func newPool(seeds []string, files *tlsFiles) *pool {
	p := &pool{seeds: seeds, fence: &labelFence{given: seeds}, tlsFiles: files, wallClock: time.Now, handoffs: newHandoffs()}
	p.nodes = make(map[[2]string]*node)
	p.transport = &http.Transport{MaxIdleConnsPerHost: idleConnections, DisableCompression: true, ExpectContinueTimeout: time.Second}
	p.transport.DialContext = p.counted(newDialer().DialContext)
	p.transport.IdleConnTimeout = maxIdleTime
	config, _ := files.current() // attempt.send reports the error
	p.latest.Store(newTransports(p.transport, config))
	return p
}

func newTransports(main *http.Transport, config *tls.Config) *transports {
	main.TLSClientConfig = withSessionCache(config, tls.NewLRUClientSessionCache(0))
	copyTransport := func(isSingleUse bool) func() *http.Transport {
		return sync.OnceValue(func() *http.Transport {
			t := main.Clone()
			t.TLSHandshakeTimeout = connectTimeout // handshakes outlive their requests, and would pile up at a frozen node
			t.IdleConnTimeout = idleTimeout
			t.DisableKeepAlives = isSingleUse
			return t
		})
	}
	return &transports{config, main, copyTransport(false), copyTransport(true)}
}

// transports returns the transports for the current TLS files. A node checks a connection's certificate at each request,
// so after a renewal the old connections only finish their requests.
func (p *pool) transports() *transports {
	if config, _ := p.tlsFiles.current(); config != p.latest.Load().config {
		p.mu.Lock()
		defer p.mu.Unlock()
		if config, _ = p.tlsFiles.current(); config != p.latest.Load().config {
			p.retire(p.latest.Swap(newTransports(p.transport.Clone(), config)))
		}
	}
	return p.latest.Load()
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
		p.latest.Load().probes().CloseIdleConnections()
	}
	p.retire(p.latest.Load())
}

// retire closes the multiplexed connections and those of t.main as soon as they are idle. The caller holds p.mu.
func (p *pool) retire(t *transports) {
	for _, n := range p.nodes {
		n.link.close()
	}
	t.main.CloseIdleConnections()
}
