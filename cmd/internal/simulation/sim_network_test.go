package simulation

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// network is an in-memory, TCP-like network. Bytes arrive in order after a delay, unless the connection breaks first.
// Each connection has a bounded buffer.
type network struct {
	mu        sync.Mutex
	endpoints map[string]*endpoint    // running processes, keyed by address
	links     map[*link]bool          // connections with at least one open end
	held      map[route]int           // number of faults holding each route's traffic
	moved     chan struct{}           // closed and replaced when a hold or firewall is lifted
	delays    map[route]time.Duration // maximum random delay per route
	latency   time.Duration           // maximum random delay of routes not in delays
	random    *rand.Rand              // draws the delays
	window    int                     // maximum bytes in flight per connection and direction
	sent      atomic.Int64            // total bytes sent
	// transit, if set, returns a route's base latency, which is added to the random delay.
	transit func(route, *rand.Rand) time.Duration
	// firewalled counts the faults that keep an address from opening connections. Others can still connect to it.
	firewalled map[string]int
	// sending, if set, is called before a node writes to a connection.
	sending func(from string)
}

// route is one direction between two addresses. An empty address is a wildcard.
type route struct{ from, to string }

// link is one connection between two addresses.
type link struct {
	from, to string
	there    *flow // from the dialer to the listener
	back     *flow
}

func newNetwork(seed uint64) *network {
	return &network{
		random:     rand.New(rand.NewPCG(seed, 0)),
		endpoints:  make(map[string]*endpoint),
		links:      make(map[*link]bool),
		held:       make(map[route]int),
		moved:      make(chan struct{}),
		delays:     make(map[route]time.Duration),
		window:     64 << 10,
		firewalled: make(map[string]int),
	}
}

// endpoint is one process on the network. Once killed it sends nothing, whatever its goroutines still do.
type endpoint struct {
	nw      *network
	address string
	arrived chan net.Conn
	once    sync.Once
	closed  chan struct{} // closed when the endpoint stops listening
	dead    bool          // guarded by nw.mu
	window  int           // receive window of dialed connections, in bytes; 0 means network.window
}

// listen registers a new process at address.
func (nw *network) listen(address string) *endpoint {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	s := &endpoint{nw: nw, address: address, arrived: make(chan net.Conn), closed: make(chan struct{})}
	nw.endpoints[address] = s
	return s
}

// onSend sets a function that is called before a node writes to a connection.
func (nw *network) onSend(f func(from string)) {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	nw.sending = f
}

// slow delays everything by up to latency.
func (nw *network) slow(latency time.Duration) {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	nw.latency = latency
}

// delay delays traffic from one node to another by up to latency, until heal is called.
func (nw *network) delay(from, to string, latency time.Duration) (heal func()) {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	nw.delays[route{from, to}] = latency
	return func() {
		nw.mu.Lock()
		defer nw.mu.Unlock()
		delete(nw.delays, route{from, to})
	}
}

// dueLocked returns the arrival time of data sent now on r.
func (nw *network) dueLocked(r route) time.Time {
	latency := nw.latency
	if d, ok := nw.delays[r]; ok {
		latency = d
	}

	due := time.Now()
	if nw.transit != nil {
		due = due.Add(nw.transit(r, nw.random))
	}
	if latency > 0 {
		due = due.Add(time.Duration(nw.random.Int64N(int64(latency))))
	}
	return due
}

// firewall breaks the connections that a node has opened, and leaves its dials unanswered until heal is called.
func (nw *network) firewall(address string) (heal func()) {
	nw.mu.Lock()
	nw.firewalled[address]++
	nw.mu.Unlock()
	nw.cut(func(from, _ string) bool { return from == address })

	return func() {
		nw.mu.Lock()
		defer nw.mu.Unlock()
		nw.firewalled[address]--
		nw.announceHealLocked()
	}
}

// hold suspends traffic from one node to another, without errors, until heal is called. The traffic is then delivered
// if its connection still exists. An empty address matches all other nodes.
func (nw *network) hold(from, to string) (heal func()) {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	r := route{from, to}
	nw.held[r]++
	return func() {
		nw.mu.Lock()
		defer nw.mu.Unlock()
		nw.held[r]--
		if nw.held[r] == 0 {
			delete(nw.held, r) // lookups in an empty map are free
		}
		nw.announceHealLocked()
	}
}

// holdOpen is like hold, but affects only the open connections selected by the callback. Held data can therefore arrive
// after later messages, even after its sender has disconnected or restarted. holdOpen returns nil if no connection is
// selected.
func (nw *network) holdOpen(from, to string, which func() bool) (heal func()) {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	var held []*flow
	for k := range nw.links {
		for _, f := range []*flow{k.there, k.back} {
			if f.route == (route{from, to}) && which() {
				f.holds++
				held = append(held, f)
			}
		}
	}
	if len(held) == 0 {
		return nil
	}

	return func() {
		nw.mu.Lock()
		defer nw.mu.Unlock()
		for _, f := range held {
			f.holds--
			f.wakeLocked()
		}
	}
}

// announceHealLocked wakes all dials, reads and writes that may be blocked by a fault.
func (nw *network) announceHealLocked() {
	close(nw.moved)
	nw.moved = make(chan struct{})
	for k := range nw.links {
		k.there.wakeLocked()
		k.back.wakeLocked()
	}
}

// clientPrefix is the prefix of client addresses. Clients can reach every running node, even an isolated one. Their
// traffic is held only by a hold that names the client explicitly.
const clientPrefix = "user of "

// lateClose is the delay between delivering held data on a client's connection and delivering the close. It models a
// proxy that forwards the close late, so a node may execute a request whose sender disconnected long ago.
const lateClose = time.Second

func (r route) isClient() bool {
	return strings.HasPrefix(r.from, clientPrefix) || strings.HasPrefix(r.to, clientPrefix)
}

func (nw *network) heldLocked(r route) bool {
	if r.isClient() {
		return nw.held[r] > 0
	}
	return r.from != r.to && nw.held[r]+nw.held[route{r.from, ""}]+nw.held[route{"", r.to}] > 0
}

func (nw *network) isHeldLocked(f *flow) bool { return f.holds > 0 || nw.heldLocked(f.route) }

// stall holds traffic between a and b in both directions.
func (nw *network) stall(a, b string) (heal func()) {
	there, back := nw.hold(a, b), nw.hold(b, a)
	return func() {
		there()
		back()
	}
}

// partition is like stall, but also resets the connections, so both nodes get an error.
func (nw *network) partition(a, b string) (heal func()) {
	heal = nw.stall(a, b)
	nw.cut(func(from, to string) bool {
		return (route{from, to}).between(a, b)
	})
	return heal
}

func (r route) between(a, b string) bool {
	is := func(x, want string) bool { return want == "" || x == want }
	return is(r.from, a) && is(r.to, b) || is(r.from, b) && is(r.to, a)
}

// cut resets the node-to-node connections selected by the callback, and returns their number. Data in flight is lost.
func (nw *network) cut(which func(from, to string) bool) int {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	n := 0
	for k := range nw.links {
		if !k.there.route.isClient() && which(k.from, k.to) {
			nw.resetLocked(k)
			n++
		}
	}
	return n
}

func (nw *network) resetLocked(k *link) {
	delete(nw.links, k)
	k.there.resetLocked()
	k.back.resetLocked()
}

// kill disconnects the process at address, if any. Its peers receive the data already sent, followed by EOF.
func (nw *network) kill(address string) {
	nw.mu.Lock()
	s := nw.endpoints[address]
	if s == nil {
		nw.mu.Unlock()
		return
	}
	s.dead = true
	for k := range nw.links {
		if k.from == address {
			k.hangUpLocked(k.there, k.back)
		}
		if k.to == address {
			k.hangUpLocked(k.back, k.there)
		}
	}
	nw.mu.Unlock()
	s.Close()
}

// powerOff simulates a power failure at address. Peers receive neither data nor errors until the returned function is
// called.
func (nw *network) powerOff(address string) (back func()) {
	heal := nw.stall(address, "")
	nw.kill(address)
	return func() {
		nw.cut(func(from, to string) bool { return from == address || to == address })
		heal()
	}
}

func (s *endpoint) dial(ctx context.Context, to string) (net.Conn, error) {
	if err := s.awaitRoute(ctx, to); err != nil {
		return nil, err
	}
	k, target := s.link(to)
	if k == nil {
		return nil, errRefused
	}
	select {
	case target.arrived <- newConn(s.nw, target, k, k.there, k.back):
		return newConn(s.nw, s, k, k.back, k.there), nil
	case <-target.closed:
	case <-ctx.Done():
	}
	s.nw.mu.Lock()
	s.nw.resetLocked(k)
	s.nw.mu.Unlock()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return nil, errRefused
}

var errRefused = &net.OpError{Op: "dial", Net: "mem", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}

// awaitRoute waits until no fault blocks a new connection to the given address.
func (s *endpoint) awaitRoute(ctx context.Context, to string) error {
	for {
		s.nw.mu.Lock()
		held := s.nw.heldLocked(route{s.address, to}) || s.nw.heldLocked(route{to, s.address}) || s.nw.firewalled[s.address] > 0
		moved := s.nw.moved
		s.nw.mu.Unlock()
		if !held || (route{s.address, to}).isClient() { // a proxy, or the kernel of a frozen node, still accepts
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// link returns a new link to the process at an address; nil if there is none.
func (s *endpoint) link(to string) (*link, *endpoint) {
	s.nw.mu.Lock()
	defer s.nw.mu.Unlock()
	target := s.nw.endpoints[to]
	if s.dead || target == nil || target.dead {
		return nil, nil
	}
	k := &link{from: s.address, to: to, there: s.nw.newFlow(s.address, to), back: s.nw.newFlow(to, s.address)}
	k.back.window = s.window
	s.nw.links[k] = true
	return k, target
}

func (s *endpoint) Accept() (net.Conn, error) {
	select {
	case c := <-s.arrived:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Close stops listening. A second call returns an error.
func (s *endpoint) Close() error {
	err := error(net.ErrClosed)
	s.once.Do(func() {
		err = nil
		close(s.closed)
		s.nw.mu.Lock()
		defer s.nw.mu.Unlock()
		if s.nw.endpoints[s.address] == s {
			delete(s.nw.endpoints, s.address)
		}
	})
	return err
}

func (s *endpoint) Addr() net.Addr { return address(s.address) }

type address string

func (address) Network() string  { return "mem" }
func (a address) String() string { return string(a) }

// flow is one direction of a connection. The network's mutex guards it.
type flow struct {
	route        route
	packets      []packet
	buffer       bytes.Buffer // the bytes of the packets
	end          error        // returned to the reader after the last packet; nil while open
	endAt        time.Time    // earliest time at which the reader sees end
	readerClosed bool         // the receiver has closed the connection
	holds        int          // number of holdOpen faults that are suspending this flow
	window       int          // receive window in bytes; 0 means network.window
	changed      *sync.Cond
	// alarm wakes blocked readers and writers at alarmAt, which is zero when no alarm is pending. The timer is shared
	// because nodes move their deadlines on every frame, and a timer per wait would cost more than the frame.
	alarm   *time.Timer
	alarmAt time.Time
}

type packet struct {
	due  time.Time
	size int
}

func (nw *network) newFlow(from, to string) *flow {
	return &flow{route: route{from, to}, changed: sync.NewCond(&nw.mu)}
}

func (f *flow) wakeLocked() { f.changed.Broadcast() }

// wakeAtLocked wakes blocked readers and writers no later than the given time. A zero time has no effect.
func (f *flow) wakeAtLocked(at time.Time) {
	if expired(at) {
		f.wakeLocked()
		return
	}
	isSetEarlier := !f.alarmAt.IsZero() && !f.alarmAt.After(at)
	if at.IsZero() || isSetEarlier {
		return
	}
	f.alarmAt = at
	if f.alarm != nil {
		f.alarm.Reset(time.Until(at))
		return
	}
	f.alarm = time.AfterFunc(time.Until(at), func() {
		f.changed.L.Lock()
		defer f.changed.L.Unlock()
		f.alarmAt = time.Time{}
		f.wakeLocked()
	})
}

// resetLocked breaks the flow, for both its ends.
func (f *flow) resetLocked() {
	f.buffer.Reset()
	f.packets, f.end, f.readerClosed = nil, syscall.ECONNRESET, true
	f.wakeLocked()
}

// hangUpLocked closes one end of the connection. Data already sent is still delivered.
func (k *link) hangUpLocked(out, in *flow) {
	if out.end == nil {
		out.end = io.EOF
		out.wakeLocked()
	}
	in.buffer.Reset()
	in.packets, in.readerClosed = nil, true
	in.wakeLocked()
}

// conn is one end of a link.
type conn struct {
	nw       *network
	endpoint *endpoint
	link     *link
	in, out  *flow
	// Guarded by nw.mu.
	closed        bool
	readDeadline  time.Time
	writeDeadline time.Time
}

func newConn(nw *network, s *endpoint, k *link, in, out *flow) *conn {
	return &conn{nw: nw, endpoint: s, link: k, in: in, out: out}
}

func (c *conn) Read(b []byte) (int, error) {
	c.nw.mu.Lock()
	defer c.nw.mu.Unlock()
	for {
		n, due, err := c.takeLocked(b)
		if n > 0 || err != nil {
			return n, err
		}
		c.in.wakeAtLocked(due)
		c.in.wakeAtLocked(c.readDeadline)
		c.in.changed.Wait()
	}
}

// takeLocked moves delivered bytes into b. If there are none, due is the time of the next delivery, or zero if unknown.
func (c *conn) takeLocked(b []byte) (n int, due time.Time, err error) {
	f := c.in
	switch {
	case c.closed || c.endpoint.dead:
		return 0, due, net.ErrClosed
	case expired(c.readDeadline):
		return 0, due, os.ErrDeadlineExceeded
	case f.end == syscall.ECONNRESET:
		return 0, due, f.end
	case c.nw.isHeldLocked(f):
		return 0, due, nil
	case len(f.packets) == 0 && time.Now().Before(f.endAt):
		return 0, f.endAt, nil
	case len(f.packets) == 0:
		return 0, due, f.end
	case time.Now().Before(f.packets[0].due):
		return 0, f.packets[0].due, nil
	}

	if f.end != nil && f.route.isClient() && time.Since(f.packets[0].due) > lateClose {
		f.endAt = time.Now().Add(lateClose)
	}
	for n < len(b) && len(f.packets) > 0 && !time.Now().Before(f.packets[0].due) {
		p := &f.packets[0]
		moved := copy(b[n:], f.buffer.Next(min(p.size, len(b)-n)))
		n += moved
		p.size -= moved
		if p.size == 0 {
			f.packets = slices.Delete(f.packets, 0, 1)
		}
	}

	if window := cmp.Or(f.window, c.nw.window); n > 0 && f.buffer.Len() < window && f.buffer.Len()+n >= window {
		f.wakeLocked()
	}
	return n, due, nil
}

func (c *conn) Write(b []byte) (n int, err error) {
	c.nw.mu.Lock()
	sending := c.nw.sending
	c.nw.mu.Unlock()
	if sending != nil {
		sending(c.endpoint.address)
	}
	c.nw.mu.Lock()
	defer c.nw.mu.Unlock()
	for {
		moved, err := c.putLocked(b[n:])
		n += moved
		if n == len(b) || err != nil {
			return n, err
		}
		c.out.wakeAtLocked(c.writeDeadline)
		c.out.changed.Wait()
	}
}

// putLocked sends as much of b as fits in the window.
func (c *conn) putLocked(b []byte) (int, error) {
	f := c.out
	switch {
	case c.closed || c.endpoint.dead:
		return 0, net.ErrClosed
	case expired(c.writeDeadline):
		return 0, os.ErrDeadlineExceeded
	case f.end == syscall.ECONNRESET:
		return 0, f.end
	case f.readerClosed && !c.nw.isHeldLocked(f) && !c.nw.isHeldLocked(c.in):
		return 0, syscall.ECONNRESET
	}
	n := min(len(b), cmp.Or(f.window, c.nw.window)-f.buffer.Len())
	if n == 0 {
		return 0, nil
	}
	due := c.nw.dueLocked(f.route)
	if last := len(f.packets) - 1; last >= 0 && due.Before(f.packets[last].due) {
		due = f.packets[last].due
	}
	f.packets = append(f.packets, packet{due, n})
	f.buffer.Write(b[:n])
	c.nw.sent.Add(int64(n))
	f.wakeAtLocked(due)
	return n, nil
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func (c *conn) Close() error {
	c.nw.mu.Lock()
	defer c.nw.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.closed = true
	c.link.hangUpLocked(c.out, c.in)
	if c.in.end != nil {
		delete(c.nw.links, c.link)
	}
	return nil
}

func (c *conn) LocalAddr() net.Addr { return address(c.out.route.from) }

func (c *conn) RemoteAddr() net.Addr { return address(c.out.route.to) }

func (c *conn) SetDeadline(t time.Time) error {
	return c.setDeadlines(&t, &t)
}

func (c *conn) SetReadDeadline(t time.Time) error { return c.setDeadlines(&t, nil) }

func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadlines(nil, &t) }

func (c *conn) setDeadlines(read, write *time.Time) error {
	c.nw.mu.Lock()
	defer c.nw.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	if read != nil {
		c.readDeadline = *read
		c.in.wakeAtLocked(*read)
	}
	if write != nil {
		c.writeDeadline = *write
		c.out.wakeAtLocked(*write)
	}
	return nil
}
