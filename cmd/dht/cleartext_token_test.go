package main

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestTokenIsNotSentInCleartextToDiscoveredNodes(t *testing.T) {
	t.Setenv("DHT_TOKEN", "a token of the tests")
	file := filepath.Join(t.TempDir(), "backup")
	for _, c := range []struct{ line, says string }{
		{"watch k", ""}, {"backup --consistent=false " + file, "other nodes are skipped"}, {"verify -t 100ms", "1 other nodes are skipped"},
		{"bench --all-nodes -t 100ms --keys 1", "could be read"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := clitest.NewTwoNodes(t, cancel)
		run := func(address string) string {
			var printed bytes.Buffer
			p := &cli.Program{Commands: dht, Stdout: &printed, Stderr: &printed, LookupEnv: clitest.FakeEnv(nil)}
			p.Run(ctx, append(strings.Fields(c.line), "--addr", address))
			return printed.String()
		}
		if text := run(n.Seed); n.Leaked.Load() > 0 || !strings.Contains(text, c.says) {
			t.Errorf("dht %s: %d requests leaked the token; it says %q, want %q", c.line, n.Leaked.Load(), text, c.says)
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		n = clitest.NewTwoNodes(t, cancel)
		if text := run(n.Seed + "," + n.Discovered); n.Leaked.Load() == 0 || c.says != "" && strings.Contains(text, c.says) {
			t.Errorf("dht %s: the second node got no request, though --addr names it: %q", c.line, text)
		}
	}
}
