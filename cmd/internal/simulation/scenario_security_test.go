package simulation

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// The error is logged even if the node is idle and the certificate is the only file that it reloads.
func TestInvalidCertificateIsLogged(t *testing.T) {
	var log strings.Builder
	runSim(t, func(c *cluster) {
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

func TestJoinWithWrongSecretIsRejected(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Secret = sharedSecret })
		c.start("b", func(cfg *Config) { cfg.Secret = otherSecret })
		_, err := c.tryJoin("b", "a")
		errIs(t, err, admin.ErrConflict)
		joiner := c.open("told", withJoin("a:1"))
		time.Sleep(10 * time.Second)
		if err := joiner.Ready(); err == nil || strings.Count(err.Error(), "a:1") != 1 || !strings.Contains(err.Error(), "wrong cluster secret") {
			t.Errorf("a node without a secret that was told to join: got %v, want the reason, and the address once", err)
		}
		c.expectPeers("a")
		c.expectPeers("b")
	})
}

// A cluster goes from no secret to a first one, and then to a second one.
//
//test:race
func TestSecretRotationUnderLoad(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	dir := memoryDir(t)
	const first, second = sharedSecret, otherSecret
	runSim(t, func(c *cluster) {
		names := numbered("n", 3)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.net.slow(3 * time.Millisecond)
		w := startWorkload(c, s, soak.Size(3*workInterval, workInterval), names...)

		files := make(map[string]string)
		write := func(name, text string) {
			if err := os.WriteFile(files[name], []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range names {
			files[name] = filepath.Join(t.TempDir(), "secret")
			write(name, first)
		}

		for _, plain := range []bool{true, false} {
			for _, name := range names {
				w.use(slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name }))
				m.stop([]string{name})
				m.open(name, func(cfg *Config) { cfg.SecretFile, cfg.PlainNodes = files[name], plain })
				m.release(name)
				c.awaitReady(c.node(name))
				w.use(names)
			}
		}

		for _, text := range []string{first + "\n" + second, second + "\n" + first, second} {
			for i, name := range names {
				write(name, text)
				time.Sleep(3 * time.Second) // until connections made with a removed secret are closed
				for _, name := range names {
					c.awaitReady(c.node(name))
				}
				c.expectDifferingSettings(names[:i+1], names[i+1:], status.SettingSecret)
			}
		}

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.awaitOneMap(names)
		w.expectOnce(names...)
	})
}

// The nodes first add the new CA, then present its certificates, and then drop the old CA.
func TestCARotationUnderLoad(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names, before, after := numbered("n", 3), harness.NewCA(t), harness.NewCA(t)
		dirs := make(map[string]string)
		give := func(name string, issuer *harness.CA, trusted ...*harness.CA) {
			issuer.Issue("node", time.Hour)
			var cas []byte
			for _, a := range trusted {
				cas = append(cas, a.Read("ca.crt")...)
			}
			for file, text := range map[string][]byte{"tls.crt": issuer.Read("node.crt"), "tls.key": issuer.Read("node.key"), "ca.crt": cas} {
				if err := os.WriteFile(filepath.Join(dirs[name], file), text, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}

		for _, name := range names {
			dirs[name] = t.TempDir()
			give(name, before, before)
			c.start(name, func(cfg *Config) { cfg.NodeCerts = dirs[name] })
		}
		c.joinFirst(names)

		w := startWorkload(c, s, soak.Size(3*workInterval, workInterval), names...)
		changed := []status.Setting{status.SettingNodeCA, status.SettingNodeCertIssuer, status.SettingNodeCA}
		for number, step := range [][]*harness.CA{{before, before, after}, {after, before, after}, {after, after}} {
			for i, name := range names {
				give(name, step[0], step[1:]...)
				time.Sleep(3 * time.Second) // until connections that are no longer trusted are closed
				c.expectDifferingSettings(names[:i+1], names[i+1:], changed[number])
			}
		}

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.awaitOneMap(names)
		w.expectOnce(names...)
	})
}
