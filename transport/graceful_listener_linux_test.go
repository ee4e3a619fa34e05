package transport

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestGracefulListenerFinishesHandshakeBeforeItCloses(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	defer socket.Close()
	check(socket.SetDeadline(time.Now().Add(time.Minute)))
	ln := Graceful(socket).(*gracefulListener)
	opened := func(nc net.Conn, err error) net.Conn {
		t.Helper()
		check(err)
		t.Cleanup(func() { nc.Close() })
		return nc
	}

	// The first client shows the round trip. The handshake of the second stays unfinished until it sends something.
	opened(net.Dial("tcp", ln.Addr().String()))
	opened(ln.Accept())
	check(withSocket(ln, func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 60) }))
	late := opened(net.Dial("tcp", ln.Addr().String()))

	var waited time.Duration
	ln.sleep = func(d time.Duration) {
		waited = d
		_, err := io.WriteString(late, "request")
		check(err)
		opened(ln.Accept())
	}
	check(ln.Close())

	if waited <= 0 {
		t.Error("Close did not wait for a round trip")
	}
	if err := ln.Close(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a second Close: got %v, want net.ErrClosed", err)
	}
}
