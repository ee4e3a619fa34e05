package transport_test

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"pipelinedht/transport"
)

func listenTwice(t *testing.T) (all []net.Listener) {
	t.Helper()
	for range 2 {
		ln, err := net.Listen("tcp", "localhost:0")
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ln)
	}
	return all
}

// A node may fail after it has opened its port and before it serves. No client may be left waiting then.
func TestDualListenerCloseDropsUnacceptedConnections(t *testing.T) {
	all := listenTwice(t)
	both := transport.Both(all[0], all[1])
	client, err := net.Dial("tcp", all[1].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := both.Close(); err != nil {
		t.Error(err)
	}
	client.SetReadDeadline(time.Now().Add(5 * time.Second))
	if _, err := client.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the connection is still open: %v", err)
	}
}

func TestDualListenerAcceptsAtEitherAddress(t *testing.T) {
	all := listenTwice(t)
	both := transport.Both(all[0], all[1])
	for _, ln := range []net.Listener{all[1], all[0], all[1]} {
		client, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		nc, err := both.Accept()
		if err != nil || nc.RemoteAddr().String() != client.LocalAddr().String() {
			t.Fatalf("got a connection from %v, %v, want %v", nc, err, client.LocalAddr())
		}
		nc.Close()
	}
	if err := both.Close(); err != nil {
		t.Error(err)
	}
	if nc, err := both.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: got %v, %v", nc, err)
	}
}
