package simulation

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/harness"
)

func TestDataDirOfOtherNodeOrSettingsIsRejected(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.DataDir = dir })
		c.put("a", "k", "v")
		c.stop("a")
		cfg := c.config("b")
		cfg.DataDir = dir
		_, err := node.Open(context.Background(), cfg)
		errIs(t, err, node.ErrOtherName)
		for _, option := range []func(*Config){
			func(cfg *Config) { cfg.Replicas = 2 },
			func(cfg *Config) { cfg.Partitions = 8 },
			func(cfg *Config) { cfg.Cluster = "another" },
		} {
			cfg = c.config("a")
			cfg.DataDir = dir
			option(&cfg)
			_, err = node.Open(context.Background(), cfg)
			errIs(t, err, node.ErrOtherSettings)
		}
		cfg = c.config("b")
		cfg.Secret, cfg.NodeCerts = "a secret", "and certificates"
		_, err = node.Open(context.Background(), cfg)
		errIs(t, err, node.ErrConfig)
	})
}

// A data directory that has lost a part must not be mistaken for a new one.
func TestDataDirWithMissingPartsIsRejected(t *testing.T) {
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
			_, err := node.Open(context.Background(), cfg)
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
		kept, err := node.RecoverDirectory(dir, log)
		if err != nil || kept != 8 {
			t.Errorf("half converted: %v: got %d replicas, %v, want 8", isHalfConverted, kept, err)
		}
	}
}

// Replacing the directory simulates mounting a disk over it.
func TestDataDirThatIsReplacedStopsNode(t *testing.T) {
	for _, hasStore := range []bool{false, true} {
		dir, disk := filepath.Join(memoryDir(t), "a"), memoryDir(t)
		runSimUnchecked(t, func(c *cluster) {
			if hasStore {
				c.start("a", func(cfg *Config) { cfg.DataDir = disk })
				c.put("a", "k", "v")
				c.stop("a")
			}
			onPath := func(cfg *Config) { cfg.DataDir = dir }
			n := c.start("a", onPath)

			harness.Must(t, os.Rename(dir, dir+" hidden"))
			harness.Must(t, os.Rename(disk, dir))

			select {
			case <-n.Done():
				expectWords(c.t, n.Wait(), "mounted", "RequiresMountsFor")
			case <-time.After(3 * time.Second):
				c.t.Fatal("the node goes on in a directory that its next start will not find")
			}
			c.crash("a")
			c.start("a", onPath)
			if hasStore {
				c.expect("k", "v", "a")
			}
		})
	}
}

// Installing the OS package starts a node with default settings, before the operator can configure it.
func TestDataDirThatWasNeverUsedTakesNewSettings(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		onDisk := func(cfg *Config) {
			cfg.DataDir = dir
			cfg.Partitions = 0
		}
		c.start("a", func(cfg *Config) { cfg.DataDir = dir })
		c.stop("a")

		for _, option := range []func(*Config){
			func(cfg *Config) { cfg.Partitions = 3 },
			func(cfg *Config) { cfg.Replicas = 2 },
			func(cfg *Config) { cfg.Missing = 404 },
			func(cfg *Config) { cfg.Cluster = "shop" },
		} {
			c.start("a", onDisk, option)
			c.stop("a")
		}

		got := c.start("b", onDisk).Membership().Raft.Map().Settings
		if got.Partitions != 3 || got.Replicas != 2 || !got.Strict || got.Name != "shop" {
			t.Errorf("got %+v, want all settings that were given", got)
		}
		c.put("b", "k", "v")
		c.stop("b")
		c.start("b", onDisk)
		c.expect("k", "v", "b")
	})
}

func TestDataDirThatWasUsedKeepsItsSettings(t *testing.T) {
	for what, use := range map[string]func(c *cluster){
		"a deleted key":        func(c *cluster) { c.put("a", "k", "v"); c.del("a", "k") },
		"a peer":               func(c *cluster) { c.join("b", "a") },
		"a peer that has left": func(c *cluster) { c.join("b", "a"); c.leave("b") },
		"a cluster it left":    func(c *cluster) { c.join("a", "b"); c.leave("a") },
	} {
		t.Run(what, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				c.start("a", func(cfg *Config) { cfg.DataDir = dir })
				c.start("b", inMemoryByChoice)
				use(c)
				c.stop("a")

				cfg := c.config("a")
				cfg.DataDir = dir
				cfg.Partitions = 3
				_, err := node.Open(c.t.Context(), cfg)
				errIs(t, err, node.ErrOtherSettings)
			})
		})
	}
}
