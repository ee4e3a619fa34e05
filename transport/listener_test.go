package transport_test

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// Connections that send nothing, or only half a ClientHello, come before a good one.
func TestListenerIsNotBlockedByStalledTLSHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		one := startPiped(t, network, newAddressBook(), 1, 1, &handler{})
		two := startPiped(t, network, newAddressBook(), 2, 1, &handler{})

		start := time.Now()
		for _, prefix := range []string{"", "\x16", "\x16\x03\x01\x02\x00\x01", "G"} {
			c, err := network.Dial(t.Context(), one.id.Address)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := io.WriteString(c, prefix); err != nil {
				t.Fatal(err)
			}
		}

		expectConnectivity(t, one, two)
		if took := time.Since(start); took > 0 { // simulated time
			t.Errorf("the nodes were blocked for %v", took)
		}
	})
}

// Each case sends its bytes on a connection that has been silent for a minute since it was opened.
func TestHandshakeTimeoutStartsAtFirstByte(t *testing.T) {
	for sends, want := range map[string]time.Duration{"": 2 * time.Minute, "\x16\x03": 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			network := pipenet.New()
			one := startPiped(t, network, newAddressBook(), 1, 1, &handler{})
			c, err := network.Dial(t.Context(), one.id.Address)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()

			time.Sleep(time.Minute)
			start := time.Now()
			io.WriteString(c, sends)
			io.Copy(io.Discard, c)
			if took := time.Since(start); took != want { // simulated time
				t.Errorf("after %q the connection lasted %v, want %v", sends, took, want)
			}
		})
	}
}

func TestListenerServesPlainHTTPBesideTLS(t *testing.T) {
	b := newAddressBook()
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
