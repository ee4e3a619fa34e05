package chaos

import (
	"net"
	"sync"
	"time"
)

// link is one connection from one node to another.
type link struct {
	network *proxies
	caller  string // the address that the calling node advertises
	from    string // its name; "": not known, and no rule concerns it
	to      string
	kind    string
	in, out net.Conn // of from, and of to

	once  sync.Once
	ended chan struct{} // closed by close
}

// chunk is bytes on their way.
type chunk struct {
	data []byte // nil: the sender has closed its side
	at   time.Time
}

// close ends the connection on both sides at once.
func (l *link) close() {
	l.once.Do(func() {
		close(l.ended)
		abort(l.in)
		abort(l.out)
	})
}

// carry carries both directions until both have ended. begun is what was read already.
func (l *link) carry(begun []byte) {
	const chunks = 64 // on their way in one direction; if there are more, the sender must wait, as on every connection
	var running sync.WaitGroup
	there, back := make(chan chunk, chunks), make(chan chunk, chunks)
	there <- chunk{begun, time.Now()}
	running.Go(func() { l.receive(l.in, there) })
	running.Go(func() { l.receive(l.out, back) })
	running.Go(func() { l.send(l.out, way{l.from, l.to}, there) })
	running.Go(func() { l.send(l.in, way{l.to, l.from}, back) })
	running.Wait()
}

// receive reads what one side sends until it ends.
func (l *link) receive(src net.Conn, to chan<- chunk) {
	for {
		buf := make([]byte, 32<<10)
		n, err := src.Read(buf)
		if n > 0 && !l.push(to, chunk{buf[:n], time.Now()}) {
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
	case <-l.ended:
		return false
	}
}

// send passes on the data that go one way, as the rules allow. The end of the connection goes the same way.
// So during a hold a node does not learn that the other side has closed.
func (l *link) send(dst net.Conn, w way, from <-chan chunk) {
	for {
		var c chunk
		select {
		case c = <-from:
		case <-l.ended:
			return
		}
		if !l.pass(w, c) {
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

// smallPacket is the length of the longest packet that still arrives if a rule loses the others. In tunnels a
// packet has between 1,280 and 1,480 bytes at most.
const smallPacket = 1280

// pass waits until a chunk may arrive. False: the connection has ended.
func (l *link) pass(w way, c chunk) bool {
	for {
		rule, changed := l.network.rule(w, l.kind)
		held := rule.hold || rule.loses && len(c.data) > smallPacket
		wait := time.Until(c.at.Add(rule.delay))
		if !held && wait <= 0 {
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
		case <-l.ended:
			return false
		}
	}
}
