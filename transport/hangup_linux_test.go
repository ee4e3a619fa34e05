package transport

import (
	"crypto/tls"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

func TestQueuedHandshakeIsSkippedIfClientHasLeft(t *testing.T) {
	const cancelAlert = "\x15\x03\x03\x00\x02\x01\x5a"
	for _, c := range []struct {
		name       string
		meanwhile  func(*net.TCPConn)
		event      int16 // shows that the server's kernel has noticed
		handshakes int
	}{
		{"sends more", func(c *net.TCPConn) { c.Write([]byte{20}) }, unix.POLLIN, 1},
		{"closes", func(c *net.TCPConn) { c.Close() }, unix.POLLRDHUP, 0},
		{"resets", func(c *net.TCPConn) { c.SetLinger(0); c.Close() }, unix.POLLRDHUP, 0},
		{"closes after an alert", func(c *net.TCPConn) { c.Write([]byte(cancelAlert)); c.Close() }, unix.POLLRDHUP, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			near, far := tcpPair(t)
			var computed []string
			l := recordingListener(&computed)
			configFor := l.Clients
			l.Clients = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
				c.meanwhile(near)
				awaitPollEvent(t, far, c.event)
				return configFor(hello)
			}

			go tls.Client(near, &tls.Config{ServerName: "node"}).Handshake()
			(&Accepted{Conn: far, listener: l}).ConnectionState()
			if len(computed) != c.handshakes {
				t.Errorf("got %d handshakes, want %d", len(computed), c.handshakes)
			}
		})
	}
}

func tcpPair(t *testing.T) (near, far *net.TCPConn) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	harness.Must(t, err)
	defer ln.Close()

	near, err = net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
	harness.Must(t, err)
	t.Cleanup(func() { near.Close() })
	far, err = ln.AcceptTCP()
	harness.Must(t, err)
	t.Cleanup(func() { far.Close() })
	return near, far
}

func awaitPollEvent(t *testing.T, nc *net.TCPConn, event int16) {
	const timeoutMillis = 60_000
	harness.Must(t, withSocket(nc, func(fd int) error {
		for {
			if _, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, timeoutMillis); err != unix.EINTR {
				return err
			}
		}
	}))
}
