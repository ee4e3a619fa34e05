package cluster

import (
	"io"
	"os"
	"path/filepath"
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

func TestTokenGrantsAllPermissionsUnaskedOnlyToAdmin(t *testing.T) {
	commands := clitest.With(Token)
	commands.Run(t, "", nil, "token", "web").Expect(t, "dht token web", cli.ExitUsage, "")
	for _, line := range []string{"token admin", "token anna read: write: membership metrics"} {
		if got := commands.Run(t, "", nil, strings.Fields(line)...); !strings.HasSuffix(got.Stdout, " read: write: membership metrics\n") {
			t.Errorf("dht %s: got %+v, want all permissions", line, got)
		}
	}
}

// make opens its output for appending, even if the shell has not.
func TestTokenContinuesLineOfFileOpenedForAppending(t *testing.T) {
	path := filepath.Join(t.TempDir(), "env")
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteString("LINE="); err != nil {
		t.Fatal(err)
	}

	p := &cli.Program{Commands: clitest.With(Token), Stdout: file, Stderr: io.Discard, LookupEnv: clitest.FakeEnv(nil)}
	p.Run(t.Context(), []string{"token", "web", "read:"})
	if got, err := os.ReadFile(path); !strings.HasPrefix(string(got), "LINE=web ") {
		t.Errorf("got %q (%v), want it to start with LINE=web", got, err)
	}
}
