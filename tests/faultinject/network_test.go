package faultinject

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// echoTimeout is how long a test waits for an echo that must arrive, and quietPeriod for one that must not.
const (
	echoTimeout = 10 * time.Second
	quietPeriod = 50 * time.Millisecond
)

// startEchoNode starts a fake node that echoes everything after the first request, and returns its address.
func startEchoNode(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer nc.Close()
				in := bufio.NewReader(nc)
				if _, err := http.ReadRequest(in); err == nil {
					io.Copy(nc, in)
				}
			}()
		}
	}()
	return ln.Addr().String()
}

// dialAsPeer connects to p, and identifies itself as the node whose proxy is from.
func dialAsPeer(t *testing.T, p *Proxy, from *Proxy, kind string) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", p.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	fmt.Fprintf(nc, "GET /dht/peer HTTP/1.1\r\nHost: x\r\nDht-Hello: {\"from\":{\"address\":%q},\"kind\":%q}\r\n\r\n", from.Address, kind)
	return nc
}

// ping sends a byte and reports whether it is echoed within the timeout.
func ping(t *testing.T, nc net.Conn, timeout time.Duration) (bool, error) {
	t.Helper()
	if _, err := nc.Write([]byte{1}); err != nil {
		return false, err
	}
	return awaitEcho(t, nc, timeout)
}

func awaitEcho(t *testing.T, nc net.Conn, timeout time.Duration) (bool, error) {
	t.Helper()
	nc.SetReadDeadline(time.Now().Add(timeout))
	_, err := nc.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return false, nil
	}
	return err == nil, err
}

func expectEcho(t *testing.T, what string, got bool, err error, want bool) {
	t.Helper()
	if got != want || err != nil {
		t.Fatalf("%s: got an echo: %t, %v; want %t and the connection open", what, got, err, want)
	}
}

func startProxyPair(t *testing.T) (n *Network, a, b *Proxy) {
	t.Helper()
	n = NewNetwork()
	t.Cleanup(n.Close)
	return n, startProxy(t, n, "a"), startProxy(t, n, "b")
}

// startProxy starts a proxy in front of an echo node. It retries if another process has taken the port.
func startProxy(t *testing.T, n *Network, name string) *Proxy {
	t.Helper()
	to := startEchoNode(t)
	for attempts := 5; ; attempts-- {
		p := n.NewProxy(name, fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t)))
		switch err := p.Serve(to); {
		case err == nil:
			return p
		case attempts == 1 || !errors.Is(err, syscall.EADDRINUSE):
			t.Fatal(err)
		}
	}
}

func TestHeldTrafficIsDeliveredWhenNetworkHeals(t *testing.T) {
	t.Parallel()
	for _, rt := range []Route{{"a", "b"}, {"b", "a"}} {
		n, a, b := startProxyPair(t)
		nc := dialAsPeer(t, b, a, "small")
		got, err := ping(t, nc, echoTimeout)
		expectEcho(t, "no rule", got, err, true)
		n.Set(Rule{Hold: true}, rt)
		got, err = ping(t, nc, quietPeriod)
		expectEcho(t, fmt.Sprintf("%v held", rt), got, err, false)
		n.Heal()
		got, err = awaitEcho(t, nc, echoTimeout)
		expectEcho(t, "healed", got, err, true)
	}
}

func TestNetworkCutClosesOnlyMatchingConnections(t *testing.T) {
	t.Parallel()
	n, a, b := startProxyPair(t)
	raft, small, other := dialAsPeer(t, b, a, "raft"), dialAsPeer(t, b, a, "small"), dialAsPeer(t, a, b, "raft")
	for _, nc := range []net.Conn{raft, small, other} {
		got, err := ping(t, nc, echoTimeout)
		expectEcho(t, "no rule", got, err, true)
	}
	n.Set(Rule{Cut: true, Filter: AllButRaft}, Route{"b", "a"})
	if got, err := awaitEcho(t, small, echoTimeout); err == nil {
		t.Fatalf("a connection that is cut: got an echo: %t; want it closed", got)
	}
	if got, err := awaitEcho(t, dialAsPeer(t, b, a, "small"), echoTimeout); err == nil {
		t.Fatalf("a connection made while they are cut: got an echo: %t; want it closed", got)
	}
	for _, nc := range []net.Conn{raft, other} {
		got, err := ping(t, nc, echoTimeout)
		expectEcho(t, "another kind", got, err, true)
	}
	n.Heal()
	got, err := ping(t, dialAsPeer(t, b, a, "small"), echoTimeout)
	expectEcho(t, "healed", got, err, true)
}

func TestNetworkDelayAppliesInBothDirections(t *testing.T) {
	t.Parallel()
	n, a, b := startProxyPair(t)
	nc := dialAsPeer(t, b, a, "small")
	const delay = 30 * time.Millisecond
	n.Set(Rule{Delay: delay}, RoutesBetween([]string{"a"}, []string{"b"})...)
	start := time.Now()
	got, err := ping(t, nc, echoTimeout)
	expectEcho(t, "delayed", got, err, true)
	if took := time.Since(start); took < 2*delay {
		t.Errorf("round trip in %v, want at least twice %v", took, delay)
	}
}

func TestNetworkMTUBlackholePassesOnlySmallPackets(t *testing.T) {
	t.Parallel()
	n, a, b := startProxyPair(t)
	small, large := dialAsPeer(t, b, a, "small"), dialAsPeer(t, b, a, "bulk")
	n.Set(Rule{DropLarge: true}, Route{"a", "b"})
	for range 3 {
		got, err := ping(t, small, echoTimeout)
		expectEcho(t, "small", got, err, true)
	}
	if _, err := large.Write(make([]byte, 2*pathMTU)); err != nil {
		t.Fatal(err)
	}
	got, err := awaitEcho(t, large, quietPeriod)
	expectEcho(t, "large", got, err, false)
	got, err = ping(t, large, quietPeriod)
	expectEcho(t, "small, behind a large one", got, err, false)
	n.Heal()
	got, err = awaitEcho(t, large, echoTimeout)
	expectEcho(t, "healed", got, err, true)
}

func TestProxyRefusesWhileNodeIsStopped(t *testing.T) {
	t.Parallel()
	_, a, b := startProxyPair(t)
	b.Refuse()
	if nc, err := net.Dial("tcp", b.Address); err == nil {
		nc.Close()
		t.Fatal("connected to a stopped node")
	}
	if err := b.Serve(startEchoNode(t)); err != nil {
		t.Fatal(err)
	}
	got, err := ping(t, dialAsPeer(t, b, a, "small"), echoTimeout)
	expectEcho(t, "back", got, err, true)
}
