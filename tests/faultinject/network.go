package faultinject

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// Route identifies the traffic from one named node to another, in that direction only.
type Route struct{ From, To string }

// Outsiders is the name that a Route uses for every caller that is not a node, such as a client.
const Outsiders = ""

// RoutesBetween returns the routes between two groups of nodes, in both directions.
func RoutesBetween(left, right []string) []Route {
	var routes []Route
	for _, a := range left {
		for _, b := range right {
			if a != b {
				routes = append(routes, Route{a, b}, Route{b, a})
			}
		}
	}
	return routes
}

// Rule says what happens to the traffic on a route. The zero value lets everything pass.
type Rule struct {
	Cut   bool          // reset existing and new connections
	Hold  bool          // keep connections open, but deliver nothing until the hold is lifted
	Delay time.Duration // added latency
	// DropLarge is an MTU black hole, as in a tunnel where path MTU discovery fails. A packet above pathMTU is lost
	// on every retransmission, so nothing that follows it on the same connection arrives either.
	DropLarge bool
	// HoldClose delivers data but withholds EOF, so a node executes a request even though its sender has disconnected.
	HoldClose bool
	Filter    ConnFilter
}

// ConnFilter selects the connections to which a rule applies.
type ConnFilter uint8

const (
	AllConns   ConnFilter = iota
	OnlyRaft              // Raft's streams
	AllButRaft            // all other connections
)

func (r Rule) appliesTo(kind string) bool {
	return r.Filter == AllConns || (r.Filter == OnlyRaft) == (kind == "raft")
}

// Network injects faults between nodes. Each node runs behind a TCP proxy, and advertises the proxy's address.
//
// A connection between nodes starts with an HTTP request whose Dht-Hello header names the caller and the kind of
// connection in JSON. The proxies need only that header to apply rules by node pair, direction and kind.
type Network struct {
	// Opaque must be set before use if the proxies cannot read the Dht-Hello header, as with TLS. They then identify
	// the caller by asking the kernel which process owns the socket, and cannot tell Raft connections from others.
	Opaque bool
	window int // chunks in flight per connection and direction; beyond that, the sender sees backpressure

	mu      sync.Mutex // guards the following
	rules   map[Route]Rule
	changed chan struct{}     // closed and replaced when rules change
	names   map[string]string // node names by advertised address
	proxies []*Proxy
	links   map[*link]struct{} // open connections; nil after Close

	running sync.WaitGroup
}

// NewNetwork returns a Network with no proxies or rules. The caller must close it.
func NewNetwork() *Network {
	return &Network{
		window: 64,
		rules:  make(map[Route]Rule), changed: make(chan struct{}),
		names: make(map[string]string), links: make(map[*link]struct{}),
	}
}

// Set replaces the rules of these routes.
func (n *Network) Set(r Rule, routes ...Route) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, rt := range routes {
		n.rules[rt] = r
	}
	n.applyLocked()
}

// SetUntil applies r to the routes, blocks until ctx is done, and then clears their rules.
func (n *Network) SetUntil(ctx context.Context, r Rule, routes []Route) {
	n.Set(r, routes...)
	<-ctx.Done()
	n.Set(Rule{}, routes...)
}

// Heal removes all rules.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	n.applyLocked()
}

// applyLocked closes the links that are now cut, and wakes those that are holding or delaying data.
func (n *Network) applyLocked() {
	close(n.changed)
	n.changed = make(chan struct{})
	for l := range n.links {
		if n.isCutLocked(l) {
			l.close()
		}
	}
}

func (n *Network) isCutLocked(l *link) bool {
	for _, rt := range []Route{{l.from, l.to}, {l.to, l.from}} {
		if r := n.rules[rt]; r.Cut && r.appliesTo(l.kind) {
			return true
		}
	}
	return false
}

// rule returns the rule for a route and a kind of connection. The channel is closed when the rule may have changed.
func (n *Network) rule(rt Route, kind string) (Rule, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.rules[rt]
	if !r.appliesTo(kind) {
		r = Rule{}
	}
	return r, n.changed
}

// addLink registers a new link. It returns false if the link is cut or the network is closed.
func (n *Network) addLink(l *link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	l.from = n.names[l.caller]
	if n.links == nil || n.isCutLocked(l) {
		return false
	}
	n.links[l] = struct{}{}
	return true
}

func (n *Network) removeLink(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.links, l)
}

// NewProxy returns a proxy at address (host:port) for a node that has not started. The proxy refuses connections until
// Serve is called.
func (n *Network) NewProxy(name, address string) *Proxy {
	p := &Proxy{network: n, Name: name, Address: address}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[address] = name
	n.proxies = append(n.proxies, p)
	return p
}

// callerOf returns the advertised address of the node that opened the connection, or "" if the caller is not a node.
func (n *Network) callerOf(in net.Conn) (string, error) {
	socket, err := remoteSocket(in)
	if err != nil {
		return "", err
	}

	n.mu.Lock()
	proxies := slices.Clone(n.proxies)
	n.mu.Unlock()

	for _, p := range proxies {
		if hasOpen(int(p.pid.Load()), socket) {
			return p.Address, nil
		}
	}
	return "", nil
}

// Close closes all proxies and links, and waits for their goroutines.
func (n *Network) Close() {
	n.mu.Lock()
	all, links := n.proxies, n.links
	n.links = nil
	n.mu.Unlock()
	for _, p := range all {
		p.Refuse()
	}
	for l := range links {
		l.close()
	}
	n.running.Wait()
}
