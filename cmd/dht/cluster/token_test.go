package cluster

import (
	"io"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/term"
)

func TestTokenWarnsOfStarOnlyOnTerminal(t *testing.T) {
	commands := clitest.With(Token)
	for permission, warns := range map[string]bool{"read:shop/*": true, "read:shop/": false} {
		var shown strings.Builder
		p := &cli.Program{Commands: commands, Stdout: io.Discard, Stderr: &term.Writer{To: &shown}, LookupEnv: clitest.FakeEnv(nil)}
		exit := p.Run(t.Context(), []string{"token", "web", permission})
		if exit != 0 || strings.Contains(shown.String(), "not a wildcard") != warns {
			t.Errorf("%s: got exit status %d and %q, want a warning: %v", permission, exit, &shown, warns)
		}
	}

	if r := commands.Run(t, "", nil, "token", "web", "read:shop/*"); len(strings.Fields(r.Stderr)) != 1 {
		t.Errorf("redirected standard error: got %q, want only the token", r.Stderr)
	}
}
