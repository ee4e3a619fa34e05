package chaos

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

// soon is how long something may take that must happen. silence is how long a test waits for something that
// must not happen.
const (
	soon    = 10 * time.Second
	silence = 50 * time.Millisecond
)

// echo starts a node that sends back what it gets.
func echo(t *testing.T) string {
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

// call connects like a node with that address.
func call(t *testing.T, p *proxy, from *proxy, kind string) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	fmt.Fprintf(nc, "GET /dht/peer HTTP/1.1\r\nHost: x\r\nDht-Hello: {\"from\":{\"address\":%q},\"kind\":%q}\r\n\r\n", from.address, kind)
	return nc
}

// returns reports whether a byte that is sent comes back within a time.
func returns(t *testing.T, nc net.Conn, within time.Duration) (bool, error) {
	t.Helper()
	if _, err := nc.Write([]byte{1}); err != nil {
		return false, err
	}
	return comes(t, nc, within)
}

func comes(t *testing.T, nc net.Conn, within time.Duration) (bool, error) {
	t.Helper()
	nc.SetReadDeadline(time.Now().Add(within))
	_, err := nc.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return false, nil
	}
	return err == nil, err
}

func expect(t *testing.T, what string, got bool, err error, want bool) {
	t.Helper()
	if got != want || err != nil {
		t.Fatalf("%s: got an echo: %t, %v; want %t and the connection open", what, got, err, want)
	}
}

func pair(t *testing.T) (n *proxies, a, b *proxy) {
	t.Helper()
	n = newProxies()
	t.Cleanup(n.close)
	return n, serving(t, n, "a"), serving(t, n, "b")
}

// serving returns a proxy. If another process has taken its port in the meantime, it tries the next one.
func serving(t *testing.T, n *proxies, name string) *proxy {
	t.Helper()
	to := echo(t)
	for tries := 5; ; tries-- {
		p := n.open(name, fmt.Sprintf("127.0.0.1:%d", harness.FreePort(t)))
		switch err := p.serve(to); {
		case err == nil:
			return p
		case tries == 1 || !errors.Is(err, syscall.EADDRINUSE):
			t.Fatal(err)
		}
	}
}

func TestHeldBytesArriveWhenTheNetworkHeals(t *testing.T) {
	t.Parallel()
	for _, way := range []way{{"a", "b"}, {"b", "a"}} {
		n, a, b := pair(t)
		nc := call(t, b, a, "small")
		got, err := returns(t, nc, soon)
		expect(t, "whole", got, err, true)
		n.set(rule{hold: true}, way)
		got, err = returns(t, nc, silence)
		expect(t, fmt.Sprintf("%v held", way), got, err, false)
		n.heal()
		got, err = comes(t, nc, soon)
		expect(t, "healed", got, err, true)
	}
}

func TestACutEndsConnectionsOfItsPairAndKindOnly(t *testing.T) {
	t.Parallel()
	n, a, b := pair(t)
	raft, small, other := call(t, b, a, "raft"), call(t, b, a, "small"), call(t, a, b, "raft")
	for _, nc := range []net.Conn{raft, small, other} {
		got, err := returns(t, nc, soon)
		expect(t, "whole", got, err, true)
	}
	n.set(rule{cut: true, kinds: allButRaft}, way{"b", "a"})
	if got, err := comes(t, small, soon); err == nil {
		t.Fatalf("a connection that is cut: got an echo: %t; want it closed", got)
	}
	if got, err := comes(t, call(t, b, a, "small"), soon); err == nil {
		t.Fatalf("a connection made while they are cut: got an echo: %t; want it closed", got)
	}
	for _, nc := range []net.Conn{raft, other} {
		got, err := returns(t, nc, soon)
		expect(t, "another kind", got, err, true)
	}
	n.heal()
	got, err := returns(t, call(t, b, a, "small"), soon)
	expect(t, "healed", got, err, true)
}

func TestDelayedBytesAreLate(t *testing.T) {
	t.Parallel()
	n, a, b := pair(t)
	nc := call(t, b, a, "small")
	const delay = 30 * time.Millisecond
	n.set(rule{delay: delay}, both([]string{"a"}, []string{"b"})...)
	begun := time.Now()
	got, err := returns(t, nc, soon)
	expect(t, "delayed", got, err, true)
	if took := time.Since(begun); took < 2*delay {
		t.Errorf("there and back in %v, want at least twice %v", took, delay)
	}
}

func TestOnlySmallPacketsArrive(t *testing.T) {
	t.Parallel()
	n, a, b := pair(t)
	small, large := call(t, b, a, "small"), call(t, b, a, "bulk")
	n.set(rule{loses: true}, way{"a", "b"})
	for range 3 {
		got, err := returns(t, small, soon)
		expect(t, "small", got, err, true)
	}
	if _, err := large.Write(make([]byte, 2*smallPacket)); err != nil {
		t.Fatal(err)
	}
	got, err := comes(t, large, silence)
	expect(t, "large", got, err, false)
	got, err = returns(t, large, silence)
	expect(t, "small, behind a large one", got, err, false)
	n.heal()
	got, err = comes(t, large, soon)
	expect(t, "healed", got, err, true)
}

func TestAProxyRefusesWhileItsNodeIsAway(t *testing.T) {
	t.Parallel()
	_, a, b := pair(t)
	b.refuse()
	if nc, err := net.Dial("tcp", b.address); err == nil {
		nc.Close()
		t.Fatal("connected to a node that is away")
	}
	if err := b.serve(echo(t)); err != nil {
		t.Fatal(err)
	}
	got, err := returns(t, call(t, b, a, "small"), soon)
	expect(t, "back", got, err, true)
}
