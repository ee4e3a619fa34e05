package client_test

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
)

func TestAddressWithIPv6Zone(t *testing.T) {
	for _, address := range []string{"[::1%zone]:1", "http://[::1%25zone]:1"} {
		c := client.New(address)
		if _, err := c.Get(t.Context(), "k"); c.Address() != "[::1%zone]:1" || err == nil || strings.Contains(err.Error(), "URL") {
			t.Errorf("%s: Address is %s, and Get returns %v: want that no node runs there", address, c.Address(), err)
		}
	}
}

// The ring may come from an attacker in a node's place, so its addresses must not get the token in plaintext.
func TestTokenIsNotSentInPlaintextToDiscoveredNodes(t *testing.T) {
	to := func(seeds ...string) func(string) string {
		c := client.New(seeds[0], seeds[1:]...)
		c.Token = "secret"
		return func(discovered string) string {
			other := c.At(discovered)
			switch {
			case other == nil:
				return "nowhere"
			case other.TLS() == nil:
				return "readable"
			}
			return "by TLS"
		}
	}

	for _, c := range []struct{ got, want string }{
		{to("localhost:1")("10.0.0.2:1"), "nowhere"},
		{to("localhost:1")("node2:1"), "nowhere"},
		{to("localhost:1")("127.0.0.1:2"), "readable"}, // on this machine
		{to("10.0.0.1:1")("10.0.0.1:1"), "readable"},
		{to("10.0.0.1:1")("localhost:2"), "nowhere"}, // a local port is not part of a remote cluster
		{to("10.0.0.1:1", "Node2:1")("node2:1"), "readable"},
		{to("https://localhost:1")("10.0.0.2:1"), "by TLS"},
		{to("10.0.0.1:1", "https://10.0.0.2:1")("10.0.0.2:1"), "by TLS"},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}

	tlsServer := httptest.NewTLSServer(nil)
	defer tlsServer.Close()
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: tlsServer.Certificate().Raw})
	if err := os.WriteFile(caFile, text, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_CA", caFile)
	if got := to("http://localhost:1")("10.0.0.2:1"); got != "by TLS" {
		t.Errorf("with a CA: got %s", got)
	}

	t.Setenv("DHT_CA", "")
	thief := fakeNodeClient(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the thief gets %v", r.Header) })
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+thief.Address()+"/db/k", http.StatusTemporaryRedirect)
	})
	c.Token = "secret"
	if _, err := c.Get(t.Context(), "k"); err == nil {
		t.Error("a redirect counts as success")
	}
}
