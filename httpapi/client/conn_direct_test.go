package client

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDirectConnectionSendsPlaintextTokenOnlyToLocalNode(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 1)
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { requests <- r }))
	defer node.Close()
	// This address leads to the server above, but is not a loopback address.
	address := strings.Replace(node.Listener.Addr().String(), "127.0.0.1", "0.0.0.0", 1)
	own := []net.Addr{&net.IPNet{IP: net.IPv4zero}}
	direct := func(seed string, own []net.Addr) *Client {
		c := New(seed)
		c.Token = "secret"
		return c.direct(address, own)
	}

	if direct("localhost:1", []net.Addr{&net.IPNet{IP: net.IPv4(192, 0, 2, 1)}}) != nil {
		t.Error("the token would go to another machine")
	}
	if direct("192.0.2.1:1", own) != nil {
		t.Error("a remote node could direct the token to a port of this machine")
	}
	c := direct("localhost:1", own)
	if c == nil {
		t.Fatal("a node on this machine is refused")
	}
	defer c.Close()
	if err := c.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r := <-requests; r.Header.Get("Authorization") != "Bearer secret" || !isLoopback(r.RemoteAddr) {
		t.Errorf("got %v from %s, want the token from a loopback address", r.Header, r.RemoteAddr)
	}
}

func TestDirectConnectionRejectsCertificateForAnotherHost(t *testing.T) {
	t.Parallel()
	node := httptest.NewUnstartedServer(http.NotFoundHandler()) // its certificate is for example.com and 127.0.0.1
	node.Config.ErrorLog = log.New(io.Discard, "", 0)
	node.StartTLS()
	defer node.Close()
	cfg := node.Client().Transport.(*http.Transport).TLSClientConfig
	_, port, _ := net.SplitHostPort(node.Listener.Addr().String())
	for _, c := range []struct {
		host, clusterName string
		isAccepted        bool
	}{
		{"127.0.0.1", "dht.test", true},
		{"localhost", "example.com", true},
		{"localhost", "dht.test", false},
	} {
		conn, err := dialTLSWithFallback(cfg, c.clusterName)(t.Context(), "tcp", net.JoinHostPort(c.host, port))
		if err == nil {
			conn.Close()
		}
		if (err == nil) != c.isAccepted {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
