package faultinject

import (
	"bytes"
	"net"
	"sync"
	"time"
)

// link is a proxied connection to a node.
type link struct {
	network *Network
	caller  string // the address that the calling node advertises
	from    string // the caller's name, or Outsiders
	to      string
	kind    string
	in, out net.Conn // in is the caller's side

	once   sync.Once
	closed chan struct{}
}

// chunk is the result of one read, waiting for delivery.
type chunk struct {
	data []byte // nil: the sender has closed its side
	at   time.Time
}

// close resets both sides of the connection.
func (l *link) close() {
	l.once.Do(func() {
		close(l.closed)
		abort(l.in)
		abort(l.out)
	})
}

// forward copies both directions until both are closed. head is what has been read from the caller already.
func (l *link) forward(head []byte) {
	var wg sync.WaitGroup
	outbound, inbound := make(chan chunk, l.network.window), make(chan chunk, l.network.window)
	outbound <- chunk{head, time.Now()}
	wg.Go(func() { l.receive(l.in, outbound) })
	wg.Go(func() { l.receive(l.out, inbound) })
	wg.Go(func() { l.send(l.out, Route{l.from, l.to}, outbound) })
	wg.Go(func() { l.send(l.in, Route{l.to, l.from}, inbound) })
	wg.Wait()
}

// receive reads from src and queues the chunks for delivery, until src or the link is closed.
func (l *link) receive(src net.Conn, to chan<- chunk) {
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		if n > 0 && !l.push(to, chunk{bytes.Clone(buf[:n]), time.Now()}) {
			return
		}
		if err != nil {
			l.push(to, chunk{nil, time.Now()})
			return
		}
	}
}

func (l *link) push(to chan<- chunk, c chunk) bool {
	select {
	case to <- c:
		return true
	case <-l.closed:
		return false
	}
}

// send delivers the chunks of one direction as the rules allow. EOF is subject to the rules too, so during a hold a
// node does not learn that the other side has closed.
func (l *link) send(dst net.Conn, rt Route, from <-chan chunk) {
	for {
		var c chunk
		select {
		case c = <-from:
		case <-l.closed:
			return
		}
		if !l.awaitDelivery(rt, c) {
			return
		}

		if c.data == nil {
			if tcp, ok := dst.(*net.TCPConn); ok && tcp.CloseWrite() == nil {
				return
			}
			l.close()
			return
		}
		if _, err := dst.Write(c.data); err != nil {
			l.close()
			return
		}
	}
}

// pathMTU is the largest packet that passes under Rule.DropLarge. Tunnels have an MTU between 1,280 and 1,480 bytes.
const pathMTU = 1280

// awaitDelivery waits until the rules let a chunk pass. It returns false if the link is closed first.
func (l *link) awaitDelivery(rt Route, c chunk) bool {
	for {
		rule, changed := l.network.rule(rt, l.kind)
		held := rule.Hold || (rule.DropLarge && len(c.data) > pathMTU) || (rule.HoldClose && c.data == nil)
		wait := time.Until(c.at.Add(rule.Delay))
		if !held && wait < time.Millisecond {
			sleepExactly(wait)
			return true
		}

		var due <-chan time.Time
		if !held {
			due = time.After(wait)
		}
		select {
		case <-due:
			return true
		case <-changed:
		case <-l.closed:
			return false
		}
	}
}
