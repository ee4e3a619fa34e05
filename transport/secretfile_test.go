package transport_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/transport"
)

func TestASecretFileThatIsCutOffKeepsItsSecret(t *testing.T) {
	const secret = "the beginning of the secret, and its end"
	beginning := secret[:27]
	file := filepath.Join(t.TempDir(), "secret")
	synctest.Test(t, func(t *testing.T) {
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second) // of the simulated clock: the file is read again
		}
		network, b := newPipeNet(), newBook()
		write(secret + "\r\n")
		one := startWith(t, network, b, 1, transport.CredentialsConfig{SecretFile: file})
		two := startWith(t, network, b, 2, transport.CredentialsConfig{Secret: secret})
		short := startWith(t, network, newBook(), 3, transport.CredentialsConfig{Secret: beginning})
		for _, cut := range []string{secret[:5], secret[:20], "", beginning} {
			write(cut)
			expectVisits(t, one, two)
		}
		if _, _, err := short.Visit(t.Context(), one.id.Address, nil); err == nil {
			t.Error("the beginning of the secret counts as a secret")
		}
		write(beginning + "\n")
		if _, _, err := short.Visit(t.Context(), one.id.Address, nil); err != nil {
			t.Errorf("a complete line does not count: %v", err)
		}
	})
}
