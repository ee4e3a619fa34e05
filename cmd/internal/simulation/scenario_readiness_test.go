package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestFullNodesStayReadyUntilAnotherNodeHasSpace(t *testing.T) {
	runSim(t, func(c *cluster) {
		names, disks := []string{"a", "b", "c"}, make(map[string]*vfs.MemFS)
		for _, name := range names {
			disks[name] = vfs.NewMem()
			c.start(name, c.diskOf(disks[name]))
		}
		c.joinFirst(names)
		c.awaitOneMap(names)
		c.put("a", "k", "v")
		staysReady := func(names ...string) {
			for range 50 {
				for _, name := range names {
					err := c.node(name).Ready()
					if err != nil {
						t.Fatalf("%s is not ready: %v", name, err)
					}
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
		staysReady(names...)

		for _, disk := range disks {
			disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 100 << 30})
		}
		// The nodes notice at different times, and meanwhile one may yield to another that still seems to have space.
		for range 100 {
			if !slices.ContainsFunc(names, func(name string) bool { return c.node(name).Ready() == nil }) {
				t.Fatal("no node is ready")
			}
			time.Sleep(100 * time.Millisecond)
		}
		staysReady(names...)
		c.expect("k", "v", names...)
		expectWords(t, c.status("a").Reasons, "a, b, c are full")

		disks["c"].TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 100 << 30})
		c.awaitNotReady("a", "no new values")
		c.awaitNotReady("b", "no new values")
		c.awaitReady(c.node("c"))

		c.kill("c")
		c.awaitReady(c.node("a"))
		c.awaitReady(c.node("b"))
	})
}

// A node catches up while its readiness is not being polled. It must still be ready after its peer runs out of space
// and drops out of sync.
func TestCaughtUpNodeStaysReadyWhenPeerDropsOutOfSync(t *testing.T) {
	runSim(t, func(c *cluster) {
		full := vfs.NewMem()
		c.start("a", c.diskOf(full))
		c.start("b", inMemoryByChoice)
		c.join("b", "a")
		time.Sleep(time.Second)
		full.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 20, TotalBytes: 100 << 30})
		time.Sleep(10 * time.Second)
		if err := c.node("b").Ready(); err != nil {
			t.Error(err)
		}
	})
}
