package chaos

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// route is one direction between two nodes, by name.
type route struct{ from, to string }

// outsiders stands in a route for all callers that are not nodes.
const outsiders = ""

// routesBetween returns the routes between two groups of nodes, in both directions.
func routesBetween(left, right []string) []route {
	var routes []route
	for _, a := range left {
		for _, b := range right {
			if a != b {
				routes = append(routes, route{a, b}, route{b, a})
			}
		}
	}
	return routes
}

// rule says what happens to the traffic on a route. The zero value lets everything pass.
type rule struct {
	cut   bool          // reset existing and new connections
	hold  bool          // keep connections open, but deliver nothing until the hold is lifted
	delay time.Duration // added latency
	// dropLarge is an MTU black hole, as in a tunnel where path MTU discovery fails. A packet above pathMTU is lost
	// on every retransmission, so nothing that follows it on the same connection arrives either.
	dropLarge bool
	// holdClose delivers data, but not the end of a connection. So a node executes a request whose sender has gone.
	holdClose bool
	filter    connFilter
}

// connFilter selects the connections to which a rule applies.
type connFilter uint8

const (
	allConns   connFilter = iota
	onlyRaft              // Raft's streams
	allButRaft            // all other connections
)

func (r rule) appliesTo(kind string) bool {
	return r.filter == allConns || (r.filter == onlyRaft) == (kind == "raft")
}

// network injects faults between the nodes. It puts a TCP proxy in front of each, whose address the node advertises.
//
// A connection between nodes starts with an HTTP request, whose Dht-Hello header names the caller and the kind of
// connection in JSON. That is all that a proxy needs of the protocol to apply rules by pair, direction and kind.
type network struct {
	// opaque is for connections without a readable header, as under TLS. The proxies then ask the kernel which process
	// has called, and cannot tell the kinds apart.
	opaque bool

	mu      sync.Mutex // guards the following
	rules   map[route]rule
	changed chan struct{}     // closed and replaced when rules change
	names   map[string]string // node names by advertised address
	proxies []*proxy
	links   map[*link]struct{} // nil after close

	running sync.WaitGroup
}

func newNetwork() *network {
	return &network{
		rules: make(map[route]rule), changed: make(chan struct{}),
		names: make(map[string]string), links: make(map[*link]struct{}),
	}
}

// set replaces the rules of these routes.
func (n *network) set(r rule, routes ...route) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, rt := range routes {
		n.rules[rt] = r
	}
	n.applyLocked()
}

// setUntil applies a rule to these routes, and lifts it when ctx is done.
func (n *network) setUntil(ctx context.Context, r rule, routes []route) {
	n.set(r, routes...)
	<-ctx.Done()
	n.set(rule{}, routes...)
}

// heal removes all rules.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	n.applyLocked()
}

// applyLocked closes the links that are now cut, and wakes those that are holding or delaying data.
func (n *network) applyLocked() {
	close(n.changed)
	n.changed = make(chan struct{})
	for l := range n.links {
		if n.isCutLocked(l) {
			l.close()
		}
	}
}

func (n *network) isCutLocked(l *link) bool {
	for _, rt := range []route{{l.from, l.to}, {l.to, l.from}} {
		if r := n.rules[rt]; r.cut && r.appliesTo(l.kind) {
			return true
		}
	}
	return false
}

// rule returns the rule for a route and a kind of connection. The channel is closed when the rule may have changed.
func (n *network) rule(rt route, kind string) (rule, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.rules[rt]
	if !r.appliesTo(kind) {
		r = rule{}
	}
	return r, n.changed
}

// addLink registers a new link. It returns false if the link is cut or the network is closed.
func (n *network) addLink(l *link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	l.from = n.names[l.caller]
	if n.links == nil || n.isCutLocked(l) {
		return false
	}
	n.links[l] = struct{}{}
	return true
}

func (n *network) removeLink(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.links, l)
}

// newProxy returns a proxy at address (host:port) for a node that has not started. The proxy refuses connections until
// serve is called.
func (n *network) newProxy(name, address string) *proxy {
	p := &proxy{network: n, name: name, address: address}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[address] = name
	n.proxies = append(n.proxies, p)
	return p
}

// callerOf returns the advertised address of the node whose process has opened a connection, or "" if it is no node.
func (n *network) callerOf(in net.Conn) (string, error) {
	socket, err := remoteSocket(in)
	if err != nil {
		return "", err
	}

	n.mu.Lock()
	proxies := slices.Clone(n.proxies)
	n.mu.Unlock()

	for _, p := range proxies {
		if hasOpen(int(p.pid.Load()), socket) {
			return p.address, nil
		}
	}
	return "", nil
}

// close closes all proxies and links, and waits for their goroutines.
func (n *network) close() {
	n.mu.Lock()
	all, links := n.proxies, n.links
	n.links = nil
	n.mu.Unlock()
	for _, p := range all {
		p.refuse()
	}
	for l := range links {
		l.close()
	}
	n.running.Wait()
}
