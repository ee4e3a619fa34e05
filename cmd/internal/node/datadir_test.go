package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

func TestDataDirOfOtherNodeOrSettingsIsRefused(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.DataDir = dir })
		c.stop("a")
		cfg := c.config("b")
		cfg.DataDir = dir
		_, err := Open(context.Background(), cfg)
		errIs(t, err, ErrOtherName)
		for _, option := range []func(*Config){
			func(cfg *Config) { cfg.Replicas = 2 },
			func(cfg *Config) { cfg.Partitions = 8 },
			func(cfg *Config) { cfg.Cluster = "another" },
		} {
			cfg = c.config("a")
			cfg.DataDir = dir
			option(&cfg)
			_, err = Open(context.Background(), cfg)
			errIs(t, err, ErrOtherSettings)
		}
		cfg = c.config("b")
		cfg.Secret, cfg.NodeCerts = "a secret", "and certificates"
		_, err = Open(context.Background(), cfg)
		errIs(t, err, ErrConfig)
	})
}

// A data directory that has lost a part must not be mistaken for a new one.
func TestDataDirWithMissingPartsIsRefused(t *testing.T) {
	for what, want := range map[string]error{"store": datadir.ErrNoStore, "raft-1": datadir.ErrNoRaft} {
		dir := t.TempDir()
		runSim(t, func(c *cluster) {
			onDisk := func(cfg *Config) { cfg.DataDir = dir }
			c.start("a", onDisk)
			c.put("a", "k", "v")
			c.stop("a")
			gone := filepath.Join(dir, what)
			if err := os.Rename(gone, gone+" away"); err != nil {
				t.Fatal(err)
			}
			cfg := c.config("a")
			onDisk(&cfg)
			_, err := Open(context.Background(), cfg)
			errIs(t, err, want)
			// The refused start may have created an empty one.
			if err := errors.Join(os.RemoveAll(gone), os.Rename(gone+" away", gone)); err != nil {
				t.Fatal(err)
			}
			c.start("a", onDisk)
			if got := c.get("a", "k"); got != "v" {
				t.Errorf("%s brought back: %q, want v", what, got)
			}
		})
	}
}

func TestLegacyDirWithoutRaftCanBeRecovered(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for _, isHalfConverted := range []bool{false, true} {
		dir := filepath.Join(harness.Unpack(t, "../../../tests/testdata/e3f02f1.tar.gz"), "alone")
		harness.Must(t, os.RemoveAll(datadir.RaftDir(dir, 1)))
		if isHalfConverted { // as after a crash when the old store was moved away, and the new one not yet in its place
			harness.Must(t, datadir.UpgradeLegacy(dir, storage.Options{Logger: log, Fatal: func(err error) { t.Error(err) }}))
			converted := filepath.Join(dir, "converted")
			harness.Must(t, os.Mkdir(converted, 0o700))
			harness.Must(t, os.Rename(datadir.StoreDir(dir), datadir.StoreDir(converted)))
		}
		kept, err := RecoverDirectory(dir, log)
		if err != nil || kept != 8 {
			t.Errorf("half converted: %v: got %d replicas, %v, want 8", isHalfConverted, kept, err)
		}
	}
}
