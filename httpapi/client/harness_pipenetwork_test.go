package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/pipenet"
)

// PipeNetwork connects Clients to servers without sockets, so that a test can run in simulated time.
type PipeNetwork struct {
	t         *testing.T
	net       *pipenet.Net
	servers   int
	unplugged sync.Map // set of addresses at which a dial hangs
}

// NewPipeNetwork returns a network that ends with the test.
func NewPipeNetwork(t *testing.T) *PipeNetwork {
	t.Cleanup(func() { time.Sleep(2 * retryTimeout) }) // let background retries time out
	return &PipeNetwork{t: t, net: pipenet.New()}
}

// Serve starts a server, and returns its address: node0:1 for the first.
func (n *PipeNetwork) Serve(h http.Handler) string {
	address := fmt.Sprintf("node%d:1", n.servers)
	n.servers++
	server := &http.Server{Handler: h}
	go server.Serve(n.net.Listen(address))
	n.t.Cleanup(func() { server.Close() })
	return address
}

// Client is New for this network.
func (n *PipeNetwork) Client(address string, more ...string) *Client {
	c := New(address, more...)
	c.Token = ""
	c.cluster.pool.transport.DialContext = c.cluster.pool.counted(n.dial)
	n.t.Cleanup(c.Close)
	return c
}

// Unplug makes each later dial of an address time out.
func (n *PipeNetwork) Unplug(address string) { n.unplugged.Store(address, true) }

func (n *PipeNetwork) dial(_ context.Context, _, address string) (net.Conn, error) {
	if _, ok := n.unplugged.Load(address); ok {
		time.Sleep(connectTimeout)
		return nil, errors.New("timeout")
	}
	return n.net.Dial(context.Background(), address)
}
