package chaos

import (
	"sync"
	"time"
)

// way is a direction between two nodes, which are given by name.
type way struct{ from, to string }

// both returns the two ways between each of the ones and each of the others.
func both(ones, others []string) []way {
	var ways []way
	for _, a := range ones {
		for _, b := range others {
			if a != b {
				ways = append(ways, way{a, b}, way{b, a})
			}
		}
	}
	return ways
}

// rule says what happens to the data that go one way. The zero value lets everything pass.
type rule struct {
	cut   bool          // connections that use the way are closed, and new ones, too
	hold  bool          // nothing passes, but the connections stay open; the data arrive when the hold ends
	delay time.Duration // everything takes so long
	// loses: everything that is longer than a small packet is lost. This happens in a tunnel if the sender
	// does not learn the tunnel's limit. The sender repeats the packet, which is lost each time. So nothing
	// that follows on the same connection arrives either.
	loses bool
	kinds kinds
}

// kinds says to which connections a rule applies.
type kinds uint8

const (
	everything kinds = iota
	onlyRaft         // Raft's streams
	allButRaft       // all other connections
)

func (r rule) concerns(kind string) bool {
	return r.kinds == everything || (r.kinds == onlyRaft) == (kind == "raft")
}

// proxies has one TCP proxy in front of each node. The node advertises the proxy's address.
//
// A connection between nodes begins with an HTTP request. Its header Dht-Hello names the caller and the kind
// of connection, in JSON. So a proxy can apply rules by pair, direction and kind. It does not need to know
// more of the protocol.
type proxies struct {
	mu      sync.Mutex // guards the following
	rules   map[way]rule
	changed chan struct{}     // closed and replaced when rules change
	names   map[string]string // of nodes, by address
	all     []*proxy
	links   map[*link]struct{} // nil: closed

	running sync.WaitGroup
}

func newProxies() *proxies {
	return &proxies{
		rules: make(map[way]rule), changed: make(chan struct{}),
		names: make(map[string]string), links: make(map[*link]struct{}),
	}
}

// set replaces the rules of these ways.
func (n *proxies) set(r rule, ways ...way) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range ways {
		n.rules[w] = r
	}
	n.applyLocked()
}

// heal lets everything pass again.
func (n *proxies) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	n.applyLocked()
}

// applyLocked closes the connections that are cut, and wakes those that wait.
func (n *proxies) applyLocked() {
	close(n.changed)
	n.changed = make(chan struct{})
	for l := range n.links {
		if n.cutLocked(l) {
			l.close()
		}
	}
}

func (n *proxies) cutLocked(l *link) bool {
	for _, w := range []way{{l.from, l.to}, {l.to, l.from}} {
		if r := n.rules[w]; r.cut && r.concerns(l.kind) {
			return true
		}
	}
	return false
}

// rule returns the rule for a way and a kind of connection. The channel is closed when the rule may have
// changed.
func (n *proxies) rule(w way, kind string) (rule, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.rules[w]
	if !r.concerns(kind) {
		r = rule{}
	}
	return r, n.changed
}

// enter adds a new link, unless it is cut.
func (n *proxies) enter(l *link) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	l.from = n.names[l.caller]
	if n.links == nil || n.cutLocked(l) {
		return false
	}
	n.links[l] = struct{}{}
	return true
}

func (n *proxies) leave(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.links, l)
}

// open makes a proxy at an address (host:port) for a node that does not run yet. The proxy refuses
// connections until serve is called.
func (n *proxies) open(name, address string) *proxy {
	p := &proxy{network: n, name: name, address: address}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[address] = name
	n.all = append(n.all, p)
	return p
}

// close closes every connection and waits until nothing is carried any more.
func (n *proxies) close() {
	n.mu.Lock()
	all, links := n.all, n.links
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
