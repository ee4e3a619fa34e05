//go:build e2e

package runbook_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

// These settings match the Helm chart's readiness probe.
const (
	probePeriod      = 2 * time.Second
	probeTimeout     = time.Second
	failureThreshold = 2
)

// balancer is a TCP load balancer that imitates a Kubernetes Service. It assigns new connections round robin to the
// ready nodes, and never moves or closes a connection because of a failed probe.
type balancer struct {
	t       *testing.T
	address string
	probes  map[*node]func() // the function that stops each node's readiness probe

	mu    sync.Mutex
	ready []*node
	turn  int
}

func startBalancer(t *testing.T) *balancer {
	b := &balancer{t: t, address: fmt.Sprint("127.0.0.1:", harness.FreePort(t)), probes: make(map[*node]func())}
	listener, err := net.Listen("tcp", b.address)
	must(t, err)
	t.Cleanup(func() { listener.Close() })

	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go b.forward(client)
		}
	}()
	return b
}

// add starts a readiness probe for each node, and waits until the nodes are ready for connections.
func (b *balancer) add(nodes ...*node) {
	b.t.Helper()
	for _, n := range nodes {
		b.probes[n] = inBackground(b.t, func(ctx context.Context) { b.probe(ctx, n) })
		b.awaitReady(n, true)
	}
}

// remove stops sending new connections to n, as Kubernetes does when a pod is being deleted.
func (b *balancer) remove(n *node) {
	b.probes[n]()
	b.setReady(n, false)
}

func (b *balancer) probe(ctx context.Context, n *node) {
	c := harness.NewClient(n.address)
	failures := 0
	for ctx.Err() == nil {
		next := time.Now().Add(probePeriod)
		attempt, cancel := context.WithTimeout(ctx, probeTimeout)
		_, err := c.DoContext(attempt, "GET", "/readyz", nil, "Connection", "close")
		cancel()

		if err == nil {
			failures = 0
			b.setReady(n, true)
		} else if failures++; failures >= failureThreshold {
			b.setReady(n, false)
		}
		notify.Sleep(ctx, time.Until(next))
	}
}

func (b *balancer) setReady(n *node, isReady bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ready = slices.DeleteFunc(b.ready, func(other *node) bool { return other == n })
	if isReady {
		b.ready = append(b.ready, n)
	}
}

func (b *balancer) awaitReady(n *node, want bool) {
	b.t.Helper()
	harness.Await(b.t, waitTimeout, "the probe has noticed", func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		if slices.Contains(b.ready, n) != want {
			return fmt.Errorf("%s is ready: %t", n.name, !want)
		}
		return nil
	})
}

// pick returns the node for a new connection, or nil if none is ready.
func (b *balancer) pick() *node {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.ready) == 0 {
		return nil
	}
	b.turn++
	return b.ready[b.turn%len(b.ready)]
}

func (b *balancer) forward(client net.Conn) {
	defer client.Close()
	n := b.pick()
	if n == nil {
		return
	}
	server, err := net.Dial("tcp", n.address)
	if err != nil {
		return
	}
	defer server.Close()

	go func() {
		_, _ = io.Copy(server, client)
		_ = server.(*net.TCPConn).CloseWrite() // half-close, so that the node's last response still arrives
	}()
	_, _ = io.Copy(client, server)
}
