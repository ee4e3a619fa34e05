package node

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

// A secret that is replaced while the node runs may be readable to all, though the old one was not.
func TestAReplacedSecretMustNotBeReadableToAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		secret := filepath.Join(t.TempDir(), "secret")
		harness.Must(t, os.WriteFile(secret, []byte("a secret of the tests"), 0o600))
		var log strings.Builder
		d, err := openDoors(&Config{SecretFile: secret}, slog.New(slog.NewTextHandler(&log, nil)))
		harness.Must(t, err)
		expect := func(what string, warnings int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // of the simulated clock
			defer cancel()
			d.watch(ctx)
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

// The log tells of it even if the certificate is the only such file, and no client asks for anything.
func TestTheLogTellsOfACertificateThatCannotBeUsed(t *testing.T) {
	var log strings.Builder
	inBubble(t, func(c *cluster) {
		files := harness.NewCA(t)
		files.Issue("clients", time.Hour)
		c.start("a", func(cfg *Config) {
			cfg.TLSCert, cfg.TLSKey, cfg.Plain = files.File("clients.crt"), files.File("clients.key"), true
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		files.Write("clients.crt", []byte("no certificate"))
		time.Sleep(10 * time.Second)
		c.stop("a")
		if !strings.Contains(log.String(), "clients.crt") {
			t.Errorf("the log does not name the file:\n%s", log.String())
		}
	})
}
