package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
)

// diskOf returns an option that puts a node's store on fs, with plenty of free space.
func (c *cluster) diskOf(fs *vfs.MemFS) func(*Config) {
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 100 << 30})
	dir := c.t.TempDir()
	return func(cfg *Config) { cfg.DataDir, cfg.FS = filepath.Join(dir, cfg.Name), fs }
}

//test:race
func TestNodeWithFullDiskDropsOutOfSyncAndReturns(t *testing.T) {
	runSim(t, func(c *cluster) {
		full := vfs.NewMem()
		disk := c.diskOf(full)
		c.start("a", disk)
		for _, name := range []string{"b", "c"} {
			c.start(name, c.diskOf(vfs.NewMem()))
			c.join(name, "a")
		}

		write := func(round string) {
			for i := range 48 {
				c.put(string(rune('a'+i%3)), fmt.Sprint("key", i), round)
			}
		}
		write("before")

		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 100 << 30})
		write("while it is found out")
		id := c.node("a").Membership().Record.Node
		c.eventually(10*time.Second, "out of the in-sync sets", func() error {
			for p, row := range c.node("b").Ring().Rows {
				if slices.Contains(row.InSync, id) {
					return fmt.Errorf("partition %d: %+v", p, row)
				}
			}
			return nil
		})
		c.awaitNotReady("a", "no new values")

		write("without it")
		for i := range 48 {
			if got := c.get("a", fmt.Sprint("key", i)); got != "without it" {
				t.Errorf("key %d through the full node: %q", i, got)
			}
		}

		c.stop("a")
		c.open("a", disk)
		c.eventually(10*time.Second, "it says that it is full, not that it catches up", func() error {
			if err := c.node("a").Ready(); err == nil || !strings.Contains(err.Error(), "no new values until 320 MiB are free") {
				return fmt.Errorf("it says %v", err)
			}
			return nil
		})

		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 100 << 30})
		c.eventually(30*time.Second, "settled again", func() error {
			if !c.node("b").Ring().Settled() {
				return errors.New("not settled")
			}
			return c.node("a").Ready()
		})
		write("after")
	})
}

//test:race
func TestStandaloneNodeWithFullDiskRejectsWritesImmediately(t *testing.T) {
	runSim(t, func(c *cluster) {
		full := vfs.NewMem()
		c.start("a", c.diskOf(full))
		c.put("a", "k", "v")
		c.put("a", "large", strings.Repeat("v", 64<<10))

		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 100 << 30})
		time.Sleep(2 * time.Second)
		began := time.Now()
		_, _, err := c.node("a").Table().Write(context.Background(), partition.Op{Kind: partition.OpPut, Key: []byte("k"), Value: []byte("w")})
		if !errors.Is(err, partition.ErrNoSpace) || time.Since(began) > time.Second {
			t.Errorf("a put after %v: %v, want %v at once", time.Since(began), err, partition.ErrNoSpace)
		}

		if got := c.get("a", "k"); got != "v" {
			t.Errorf("a read: %q, want v", got)
		}
		for key, want := range map[string]error{"k": nil, "large": partition.ErrNoSpace} { // a lock can still be renewed
			renewal := partition.Op{Kind: partition.OpRenew, Key: []byte(key), TTL: time.Hour}
			if _, _, err := c.node("a").Table().Write(context.Background(), renewal); !errors.Is(err, want) {
				t.Errorf("renew %s: %v, want %v", key, err, want)
			}
		}
		c.del("a", "k")

		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 100 << 30})
		time.Sleep(2 * time.Second)
		c.put("a", "k", "w")
	})
}

// hanging returns a file system whose syncs block once hangs is set, until freed is closed.
func hanging(files vfs.FS, hangs *atomic.Bool, freed <-chan struct{}) vfs.FS {
	return errorfs.Wrap(files, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
			if hangs.Load() {
				<-freed
			}
		}
		return nil
	}))
}

// The disk of one of three nodes hangs without an error. The node stops itself, and no request through the others
// fails meanwhile.
func TestDiskHangStopsNodeWhileOthersServe(t *testing.T) {
	runSim(t, func(c *cluster) {
		var hangs atomic.Bool
		freed := make(chan struct{})
		free := sync.OnceFunc(func() { close(freed) })
		defer free()

		c.start("a", c.diskOf(vfs.NewMem()), func(cfg *Config) { cfg.FS = hanging(cfg.FS, &hangs, freed) })
		for _, name := range []string{"b", "c"} {
			c.start(name, c.diskOf(vfs.NewMem()))
			c.join(name, "a")
		}
		names := []string{"a", "b", "c"}
		c.awaitOneMap(names)
		time.Sleep(longRunning)

		hangs.Store(true)
		for _, o := range c.requestEachPartition("b", "c") {
			if o.err != nil {
				t.Errorf("through another node: %v", o.err)
			}
		}

		select {
		case <-c.node("a").Done():
		case <-time.After(time.Minute):
			t.Fatal("the node lives on")
		}

		for _, o := range c.requestEachPartition("b", "c") {
			if o.err != nil {
				t.Errorf("through another node, when it has ended: %v", o.err)
			}
		}
		for _, o := range c.requestEachPartition("a") {
			if o.err == nil {
				t.Errorf("the failed node still serves: %q", o.value)
			}
		}
		if c.node("a").Wait() == nil {
			t.Error("the node that has ended does not say why")
		}

		free()
		c.crash("a")
	})
}

func TestDiskHangIsDetectedWhenIdle(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		defer w.disk(w.slowNode).stall(wholeDisk)()
		c.expectFailure(w.slowNode, 16*time.Second, "a write to the store", "the disk hangs")
	})
}

// systemd before version 246 gives a node the name "%l".
//
//test:race
func TestDiskFullWarningUsesResolvedNodeName(t *testing.T) {
	runSim(t, func(c *cluster) {
		var log logBuffer
		full := vfs.NewMem()
		disk := c.diskOf(full)
		c.start("a", disk)
		c.stop("a")
		c.start("a", disk, func(cfg *Config) {
			cfg.Name = node.MachineName
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 100 << 30})
		time.Sleep(time.Second)
		log.expect(t, "nearly full", "name=a ")
	})
}
