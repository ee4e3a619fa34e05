package httpapi_test

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"pipelinedht/partition"
)

// socketListener reveals the server's end of each connection.
type socketListener struct {
	net.Listener
	accepted chan *net.TCPConn
}

func (l socketListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.accepted <- conn.(*net.TCPConn)
	}
	return conn, err
}

// unsentLimit returns the cap on a socket's send queue in bytes, or 0 if it has none.
func unsentLimit(t *testing.T, socket *net.TCPConn) (limit int) {
	t.Helper()
	raw, err := socket.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { limit, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return limit
}

// The connection may carry a large value next, whose slow download a cap would get rejected.
func TestWatchCapsSendQueueOnlyUntilItEnds(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln := socketListener{tcp, make(chan *net.TCPConn, 1)}
	f := newFixture(setup{})
	f.table.fail = partition.ErrUnavailable // ends the watch after its events
	f.connect = func() (net.Conn, error) { return net.Dial("tcp", ln.Addr().String()) }
	f.serve(t, ln)

	go func() { f.table.events <- []partition.Event{syncedEvent(1)} }()
	events := f.dial(t).watch(t, "/db?watch")
	socket := <-ln.accepted
	during := unsentLimit(t, socket)
	close(f.table.events)
	if _, err := io.Copy(io.Discard, events); err != nil {
		t.Fatal(err)
	}

	if after := unsentLimit(t, socket); during != 128<<10 || after != 0 {
		t.Errorf("got a cap of %d bytes during the watch and %d after it, want 128 KiB and none", during, after)
	}
}
