package chaos

import (
	"sync"
	"time"
)

// route is a direction between two nodes, which are given by name.
type route struct{ from, to string }

// routesBetween returns the two ways between each of the ones and each of the others.
func routesBetween(as, others []string) []route {
	var routes []route
	for _, a := range as {
		for _, b := range others {
			if a != b {
				routes = append(routes, route{a, b}, route{b, a})
			}
		}
	}
	return routes
}

// rule says what happens to the data that go one way. The zero value lets everything pass.
type rule struct {
	cut   bool          // connections that use the way are closed, and new ones, too
	hold  bool          // nothing passes, but the connections stay open; the data arrive when the hold ends
	delay time.Duration // everything takes so long
	// loses: everything that is longer than a small packet is lost. This happens in a tunnel if the sender
	// does not learn the tunnel's limit. The sender repeats the packet, which is lost each time. So nothing
	// that follows on the same connection arrives either.
	dropLarge bool
	filter    connFilter
}

// connFilter says to which connections a rule applies.
type connFilter uint8

const (
	allConns   connFilter = iota
	onlyRaft              // Raft's streams
	allButRaft            // all other connections
)

func (r rule) appliesTo(kind string) bool {
	return r.filter == allConns || (r.filter == onlyRaft) == (kind == "raft")
}

// network has one TCP proxy in front of each node. The node advertises the proxy's address.
//
// A connection between nodes begins with an HTTP request. Its header Dht-Hello names the caller and the kind
// of connection, in JSON. So a proxy can apply rules by pair, direction and kind. It does not need to know
// more of the protocol.
type network struct {
	mu      sync.Mutex // guards the following
	rules   map[route]rule
	changed chan struct{}     // closed and replaced when rules change
	names   map[string]string // of nodes, by address
	proxies []*proxy
	links   map[*link]struct{} // nil: closed

	running sync.WaitGroup
}

func newNetwork() *network {
	return &network{
		rules: make(map[route]rule), changed: make(chan struct{}),
		names: make(map[string]string), links: make(map[*link]struct{}),
	}
}

// set replaces the rules of these ways.
func (n *network) set(r rule, routes ...route) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, rt := range routes {
		n.rules[rt] = r
	}
	n.applyLocked()
}

// heal lets everything pass again.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	n.applyLocked()
}

// applyLocked closes the connections that are cut, and wakes those that wait.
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

// rule returns the rule for a way and a kind of connection. The channel is closed when the rule may have
// changed.
func (n *network) rule(rt route, kind string) (rule, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.rules[rt]
	if !r.appliesTo(kind) {
		r = rule{}
	}
	return r, n.changed
}

// addLink adds a new link, unless it is cut.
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

// newProxy makes a proxy at an address (host:port) for a node that does not run yet. The proxy refuses
// connections until serve is called.
func (n *network) newProxy(name, address string) *proxy {
	p := &proxy{network: n, name: name, address: address}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[address] = name
	n.proxies = append(n.proxies, p)
	return p
}

// close closes every connection and waits until nothing is carried any more.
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
