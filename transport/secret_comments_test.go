package transport_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

func TestCommentLineIsNotAcceptedAsSecret(t *testing.T) {
	const secret, otherSecret = "0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210"
	for _, comment := range []string{"# Ansible managed", "\uFEFF# rotated in 2026", "  #managed-by-puppet", "################"} {
		synctest.Test(t, func(t *testing.T) {
			network := pipenet.New()
			b := newAddressBook()
			n := startWithCredentials(t, network, b, 1, transport.CredentialsConfig{Secret: comment + "\r\n" + secret + "\n# v2\n"})
			peer := startWithCredentials(t, network, b, 2, transport.CredentialsConfig{Secret: secret})
			stranger := startWithCredentials(t, network, b, 3, transport.CredentialsConfig{Secret: comment + "\r\n" + otherSecret})

			expectConnectivity(t, n, peer)
			if _, _, err := stranger.Visit(t.Context(), n.id.Address, nil); err == nil {
				t.Errorf("%q is accepted from a caller", comment)
			}
			if _, _, err := n.Visit(t.Context(), stranger.id.Address, nil); err == nil {
				t.Errorf("%q is accepted from a callee", comment)
			}
			if _, err := transport.NewCredentials(transport.CredentialsConfig{Secret: comment}); err == nil {
				t.Errorf("%q is accepted as the only secret", comment)
			}
		})
	}
}

// A template whose variable is empty leaves only its comment.
func TestCommentDoesNotReplaceSecretOnReload(t *testing.T) {
	const comment, secret = "# Ansible managed\n", "0123456789abcdef0123456789abcdef"
	file := filepath.Join(t.TempDir(), "secret")
	synctest.Test(t, func(t *testing.T) {
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second) // simulated; the file is reloaded
		}
		network := pipenet.New()
		b := newAddressBook()
		write(secret)
		n := startWithCredentials(t, network, b, 1, transport.CredentialsConfig{SecretFile: file})
		peer := startWithCredentials(t, network, b, 2, transport.CredentialsConfig{Secret: secret})

		write(comment)

		expectConnectivity(t, n, peer)
	})
}

// ambiguousLines could be comments, or secrets from a password generator.
var ambiguousLines = []string{"#rotated-2027-01-08", "#fedcba9876543210fedcba9876543210", "; managed by the template", "// managed by the template"}

func TestAmbiguousLineBesideSecretIsRefusedAtStartup(t *testing.T) {
	const secret = "0123456789abcdef0123456789abcdef"
	for _, line := range ambiguousLines {
		_, err := transport.NewCredentials(transport.CredentialsConfig{Secret: secret + "\n" + line})
		if err == nil || !strings.Contains(err.Error(), "line 2: the line could be a comment") || strings.Contains(err.Error(), line) {
			t.Errorf("%q: got %v, want an error that names the line, but does not quote it", line, err)
		}
	}
}

func TestAmbiguousLineDoesNotBecomeSecretOnReload(t *testing.T) {
	const secret = "0123456789abcdef0123456789abcdef"
	file := filepath.Join(t.TempDir(), "secret")
	synctest.Test(t, func(t *testing.T) {
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second) // simulated; the file is reloaded
		}
		network := pipenet.New()
		b := newAddressBook()
		write(secret)
		n := startWithCredentials(t, network, b, 1, transport.CredentialsConfig{SecretFile: file})
		peer := startWithCredentials(t, network, b, 2, transport.CredentialsConfig{Secret: secret})

		for i, line := range ambiguousLines {
			stranger := startWithCredentials(t, network, newAddressBook(), partition.NodeID(3+i), transport.CredentialsConfig{Secret: line})
			for _, text := range []string{line + "\n" + secret + "\n", line + "\n"} {
				write(text)
				expectConnectivity(t, n, peer)
				if _, _, err := stranger.Visit(t.Context(), n.id.Address, nil); err == nil {
					t.Errorf("with the file %q: a node that knows only the first line is accepted", text)
				}
			}
		}
	})
}
