package security

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/transport"
)

func TestNodeThatAuthenticatesClientsNeedsSecretForPeers(t *testing.T) {
	for _, c := range []Config{{Tokens: "tokens"}, {TLSCA: "ca.crt"}, {Tokens: "tokens", TLSCA: "ca.crt"}} {
		if err := c.CheckPeers(); !errors.Is(err, transport.ErrAlone) {
			t.Errorf("%+v: got %v, want a refusal to have peers", c, err)
		}

		c.Secret = testSecret
		if err := c.CheckPeers(); err != nil {
			t.Errorf("%+v: got %v, want no error", c, err)
		}
	}
}

func TestAdviceCreatesSecretFileThatOnlyItsOwnerCanRead(t *testing.T) {
	quotedCommand := regexp.MustCompile(`"([^"]*> secret[^"]*)"`)
	for _, advice := range []error{new(Config).CheckExposed(), transport.ErrAlone} {
		command := quotedCommand.FindStringSubmatch(advice.Error())
		if command == nil {
			t.Fatalf("got %q, want a command that creates the file", advice)
		}

		shell := exec.Command("sh", "-c", "umask 022; openssl() { :; }; "+command[1]) // the shell creates the file
		shell.Dir = t.TempDir()
		harness.Must(t, shell.Run())
		info, err := os.Stat(filepath.Join(shell.Dir, "secret"))
		harness.Must(t, err)
		if got := info.Mode().Perm(); got != 0o600 {
			t.Errorf("%s: got the mode %o, want 600", command[1], got)
		}
	}
}
