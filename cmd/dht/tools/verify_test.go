package tools

import (
	"context"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition/lincheck"
)

func TestVerifyDoesNotCountATimedOutCheckAsAViolation(t *testing.T) {
	v := &verification{history: lincheck.NewHistory()}
	v.history.Record(0, lincheck.Input{Kind: lincheck.Read, Key: "stale"}, lincheck.Output{Found: true, Value: "never written"}, v.history.Now())
	var out strings.Builder
	v.printVerdictText(&cli.Program{Stdout: &out}, "not linearizable", []lincheck.Violation{{Key: "hard", Unsure: true}, {Key: "stale"}}, nil)
	if want := fmt.Sprintf("NOT LINEARIZABLE: 1 of %d keys had responses that cannot all be true, such as stale:", verifyKeys); !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want it to begin with %q", out.String(), want)
	}
}

func TestVerifyFindsTheHostNameOfANode(t *testing.T) {
	lookup := func(_ context.Context, name string) ([]string, error) {
		if strings.HasPrefix(name, "node1") {
			return []string{"192.0.2.1"}, nil
		}
		return []string{"192.0.2.2"}, nil
	}
	peer := client.Peer{Name: "node2", Address: "192.0.2.2:9876"}
	for _, c := range []struct{ addr, certified, want string }{
		{"https://node1:9876", "node1 node2", "node2:9876"},
		{"https://node1.example.com:9876/dht", "*.example.com", "node2.example.com:9876"},
		{"https://node1:9876 second:1", "node1 second", "second:9876"},
		{"https://node1:9876", "node1", ""},
		{"https://node1:9876", "stranger.example.com", ""},
		{"https://node1.example:9876", "node2.example", ""},
	} {
		cert := &x509.Certificate{DNSNames: strings.Fields(c.certified)}
		if got := namedAddress(t.Context(), peer, hostsOf(strings.Fields(c.addr)), cert, lookup); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
