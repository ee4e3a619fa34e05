package transport_test

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/transport"
)

// TestASilentConnectionHoldsUpNobody opens connections that say nothing, or only half of a hello, before a
// good one.
func TestASilentConnectionHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newPipeNet()
		one := startPiped(t, network, newBook(), 1, 1, &handler{})
		two := startPiped(t, network, newBook(), 2, 1, &handler{})
		began := time.Now()
		for _, says := range []string{"", "\x16", "\x16\x03\x01\x02\x00\x01", "G"} {
			c, err := network.dial(t.Context(), one.id.Address)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := io.WriteString(c, says); err != nil {
				t.Fatal(err)
			}
		}
		expectVisits(t, one, two)
		if took := time.Since(began); took > 0 { // simulated time
			t.Errorf("they were held up for %v", took)
		}
		c, err := network.dial(t.Context(), one.id.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		began = time.Now()
		io.WriteString(c, "\x16\x03")
		io.Copy(io.Discard, c)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("half a hello is cut off after %v", took)
		}
	})
}

// Clients speak plain HTTP at the same port.
func TestClientsConnectBesideNodes(t *testing.T) {
	b := newBook()
	one := startNode(t, b, 1, &handler{}, func(c *transport.Config) { c.Credentials = ours })
	resp, err := http.Get("http://" + one.id.Address + transport.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("a client at the nodes' route gets %s %q, error %v; want 401", resp.Status, text, err)
	}
}
