package security

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/harness"
)

// A rotated secret may be world-readable, though the old one was not.
func TestWorldReadableSecretIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		secret := filepath.Join(t.TempDir(), "secret")
		harness.Must(t, os.WriteFile(secret, []byte("a secret of the tests"), 0o600))
		var log strings.Builder
		d, err := Open(&Config{SecretFile: secret}, slog.New(slog.NewTextHandler(&log, nil)))
		harness.Must(t, err)
		expect := func(what string, warnings int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // simulated time
			defer cancel()
			d.Watch(ctx)
			if got := strings.Count(log.String(), "chmod o-r"); got != warnings {
				t.Errorf("%s: got %d warnings, want %d:\n%s", what, got, warnings, log.String())
			}
		}
		expect("only the node can read it", 0)
		harness.Must(t, os.Chmod(secret, 0o644))
		expect("all can read it", 1)
		harness.Must(t, os.Chmod(secret, 0o600))
		expect("that is mended", 1)
		harness.Must(t, os.Chmod(secret, 0o644))
		expect("all can read it again", 2)
	})
}

func TestSurprisingPermissionsAreLoggedAtStartup(t *testing.T) {
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	for tokens, want := range map[string]string{
		"":                                    "has all permissions",
		"web " + firstHash + " read:shop/":    "",
		"web " + firstHash + " read:shop/%2A": "not a wildcard",
		"web certificate write:*":             "not a wildcard",
		"anybody - read:*/public":             "not a wildcard",
	} {
		c := Config{TLSCert: ca.File("node.crt"), TLSKey: ca.File("node.key"), TLSCA: ca.File("ca.crt")}
		if tokens != "" {
			c.Tokens = fileWith(t, tokens)
		}
		var log strings.Builder
		_, err := Open(&c, slog.New(slog.NewTextHandler(&log, nil)))
		harness.Must(t, err)

		if got := log.String(); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("with the tokens %q: got the log %q, want %q", tokens, got, want)
		}
	}
}
