package client

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"
)

// blackholedAddress returns an address that answers no SYN, like a machine without power: its accept queue is full.
func blackholedAddress(t *testing.T) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(err)
	t.Cleanup(func() { listener.Close() })
	socket, err := listener.SyscallConn()
	must(err)
	must(socket.Control(func(fd uintptr) { must(syscall.Listen(int(fd), 0)) }))
	queued, err := net.Dial("tcp", listener.Addr().String())
	must(err)
	t.Cleanup(func() { queued.Close() })
	return listener.Addr().String()
}

// A write without a connection was not sent, so it may fail over. It must not spend its whole timeout dialling the
// first node.
func TestPutFailsOverFromAMachineWithoutPower(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Served-By", "peer2")
		w.Header().Set("ETag", `"7"`)
	}))
	defer node.Close()
	c := New(blackholedAddress(t), node.Listener.Addr().String())
	defer c.Close()
	c.cluster.id.Store(new("c")) // as after an earlier request, so that nothing is probed

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if version, err := c.Put(ctx, "k", nil, PutOptions{}); version != 7 || err != nil {
		t.Errorf("got version %d, %v, want 7 from the second node", version, err)
	}
}
