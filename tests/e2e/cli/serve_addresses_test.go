//go:build e2e

package cli_test

import (
	"fmt"
	"net"
	"net/http"
	"strconv"
	"testing"

	"pipelinedht/tests/harness"
)

// People write IPv6 addresses in brackets even without a port.
func TestServeAcceptsHostInBrackets(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(harness.FreePort(t))
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Args: []string{"--host", "[127.0.0.1]", "--advertise", "[127.0.0.1]:" + port}})
	must(t, n.Put("k", "v"))
	ring, err := n.Ring()
	must(t, err)
	if got, want := ring.Peers[0].Address, "127.0.0.1:"+port; got != want {
		t.Errorf("the node's address is %s, want %s", got, want)
	}
}

// A node that gets a connection meant for another node must identify itself as a node. Otherwise the sender would
// report that no node is there, and operators would look for a firewall.
func TestMisdirectedPeerConnectionGets421(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	hello := fmt.Sprintf(`{"from":{"cluster":"0000000000000001","node":"0000000000000002","address":%q},"kind":"visit","target":"0000000000000007"}`, n.Address())
	resp, err := n.Do("GET", "/dht/peer", nil, "Connection", "Upgrade", "Upgrade", "pipelinedht", "Dht-Hello", hello)
	if status := harness.StatusOf(t, resp, err); status != http.StatusMisdirectedRequest || resp.Header.Get("Upgrade") == "" {
		t.Errorf("got %d %q with %v, want 421 and Upgrade, by which nodes know each other", status, resp.Body, resp.Header)
	}
}

// localhost has an IPv4 and an IPv6 address, and some clients try only one of them.
func TestServeListensOnIPv4AndIPv6Loopback(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	for _, host := range []string{"127.0.0.1", "::1"} {
		t.Run(host, func(t *testing.T) {
			own, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
			if err != nil {
				t.Skipf("this machine does not have the address: %v", err)
			}
			own.Close()
			c := harness.NewClient(net.JoinHostPort(host, strconv.Itoa(n.Port)))
			defer c.Close()
			must(t, c.Put("k", host))
		})
	}
}
