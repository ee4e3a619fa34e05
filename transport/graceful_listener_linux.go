package transport

import (
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxHandshakeWait limits how long one distant client delays Close.
	maxHandshakeWait = 500 * time.Millisecond
	// roundTripMemory is how long the listener remembers its longest round trip before a shorter one may replace it.
	roundTripMemory = time.Minute
)

// gracefulListener lets the TCP handshakes that are under way finish before it closes.
//
// A client is connected half a round trip before the server is, and sends its request at once. If the listener closes
// during the handshake, the client gets a reset, and cannot tell whether a write took effect. That is common, because
// the clients of a draining node connect anew for each request.
type gracefulListener struct {
	*net.TCPListener
	sleep func(time.Duration)

	mu         sync.Mutex
	roundTrip  time.Duration // the longest round trip of recent connections
	measuredAt time.Time
}

// Graceful returns a listener whose Close rejects new connections, but first lets Accept return the connections whose
// TCP handshake has begun.
func Graceful(ln *net.TCPListener) net.Listener {
	return &gracefulListener{TCPListener: ln, sleep: time.Sleep}
}

// Accept implements net.Listener.
func (l *gracefulListener) Accept() (net.Conn, error) {
	nc, err := l.AcceptTCP()
	if err != nil {
		return nil, err
	}
	roundTrip := roundTripOf(nc)

	l.mu.Lock()
	defer l.mu.Unlock()
	if roundTrip >= l.roundTrip || time.Since(l.measuredAt) > roundTripMemory {
		l.roundTrip = roundTrip
		l.measuredAt = time.Now()
	}
	return nc, nil
}

// Close implements net.Listener.
func (l *gracefulListener) Close() error {
	l.mu.Lock()
	wait := min(l.roundTrip*3/2, maxHandshakeWait) // with a margin for jitter
	l.mu.Unlock()

	// Once the socket is bound to the loopback device, the kernel refuses other machines, but still completes the
	// handshakes that it has answered. Before Linux 5.7 this needs a privilege.
	err := withSocket(l, func(fd int) error { return unix.BindToDevice(fd, "lo") })
	if err == nil {
		l.sleep(wait)
	}
	return l.TCPListener.Close()
}

// roundTripOf returns the kernel's estimate of a connection's round-trip time, or 0 if it has none.
func roundTripOf(nc *net.TCPConn) time.Duration {
	var info *unix.TCPInfo
	err := withSocket(nc, func(fd int) (err error) {
		info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err
	})
	if err != nil {
		return 0
	}
	return time.Duration(info.Rtt) * time.Microsecond
}

func withSocket(socket syscall.Conn, f func(fd int) error) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { err = f(int(fd)) }); closed != nil {
		return closed
	}
	return err
}
