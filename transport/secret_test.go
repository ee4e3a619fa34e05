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

func TestSecretFileTruncatedInMidWriteKeepsSecret(t *testing.T) {
	const secret = "the beginning of the secret, and its end"
	beginning := secret[:27]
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
		write(secret + "\r\n")
		one := startWithCredentials(t, network, b, 1, transport.CredentialsConfig{SecretFile: file})
		two := startWithCredentials(t, network, b, 2, transport.CredentialsConfig{Secret: secret})
		short := startWithCredentials(t, network, newAddressBook(), 3, transport.CredentialsConfig{Secret: beginning})

		for _, cut := range []string{secret[:5], secret[:20], "", beginning} {
			write(cut)
			expectConnectivity(t, one, two)
		}
		if _, _, err := short.Visit(t.Context(), one.id.Address, nil); err == nil {
			t.Error("a prefix of the secret is accepted")
		}

		write(beginning + "\n")
		if _, _, err := short.Visit(t.Context(), one.id.Address, nil); err != nil {
			t.Errorf("a complete line is not accepted: %v", err)
		}
	})
}

func TestSecretTooShortIsRejected(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	for _, secret := range []string{"hunter2", "fifteen letters", "\n", "a long one that is good\nshort"} {
		if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, cfg := range []transport.CredentialsConfig{{Secret: secret}, {SecretFile: file}} {
			if _, err := transport.NewCredentials(cfg); err == nil || !strings.Contains(err.Error(), "openssl rand -hex 16") {
				t.Errorf("%q: error %v, want one that says how to make a secret", secret, err)
			}
		}
	}
}

// Earlier releases took the bytes of the file as they are, so these secrets must keep working.
func TestSecretFileWithBOMOrUTF16IsStillAccepted(t *testing.T) {
	for _, secret := range []string{"\uFEFFa secret with a mark", "\xff\xfea\x00 \x00s\x00e\x00c\x00r\x00e\x00t\x00"} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := transport.NewCredentials(transport.CredentialsConfig{SecretFile: file}); err != nil {
			t.Errorf("%q: %v", secret, err)
		}
	}
}

// The two nodes must be able to connect after every step.
func TestSecretRotatesNodeByNode(t *testing.T) {
	const plain, generated = "the secret until today", "#k7$Qm2!vX9pL4&zR8w"
	t.Run("plain", func(t *testing.T) { testRotation(t, plain, "the secret from today on") })
	t.Run("from one that begins with #", func(t *testing.T) { testRotation(t, generated, plain) })
}

func testRotation(t *testing.T, before, after string) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		var files []string
		var nodes []*node
		write := func(file string, secrets ...string) {
			if err := os.WriteFile(file, []byte(strings.Join(secrets, "\n")), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second) // simulated; the file is reloaded
		}

		for id := partition.NodeID(1); id <= 2; id++ {
			file := filepath.Join(t.TempDir(), "secret")
			write(file, before)
			files = append(files, file)
			nodes = append(nodes, startWithCredentials(t, network, b, id, transport.CredentialsConfig{SecretFile: file}))
		}

		for _, step := range [][]string{{before, after}, {after, before}, {after}} {
			for _, file := range files {
				write(file, step...)
				expectConnectivity(t, nodes[0], nodes[1])
			}
		}

		late := startWithCredentials(t, network, newAddressBook(), 4, transport.CredentialsConfig{Secret: before})
		if _, _, err := late.Visit(t.Context(), nodes[0].id.Address, nil); err == nil {
			t.Error("the old secret is still accepted")
		}

		write(files[0], "too short")
		expectConnectivity(t, nodes[0], nodes[1])
	})
}

func TestSecretIsRevokedDespiteInvalidLine(t *testing.T) {
	const good, leaked = "the secret that is left", "the secret that is known"
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "secret")
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second) // simulated; the file is reloaded
		}
		write(leaked + "\n" + good)
		network := pipenet.New()
		n := startWithCredentials(t, network, newAddressBook(), 1, transport.CredentialsConfig{SecretFile: file})
		friend := startWithCredentials(t, network, newAddressBook(), 2, transport.CredentialsConfig{Secret: good})
		thief := startWithCredentials(t, network, newAddressBook(), 3, transport.CredentialsConfig{Secret: leaked})
		if _, _, err := thief.Visit(t.Context(), n.id.Address, nil); err != nil {
			t.Fatal(err)
		}
		write("mistyped\n" + good)
		expectConnectivity(t, n, friend)
		if _, _, err := thief.Visit(t.Context(), n.id.Address, nil); err == nil {
			t.Error("the revoked secret is still accepted")
		}
		write("") // a node without any secret would be cut off from all
		expectConnectivity(t, n, friend)
	})
}
