package node

import (
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/partition"
)

func TestFullNodesStayReadyUntilAnotherIsBetterOff(t *testing.T) {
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
		expectWords(t, c.status("a").Reasons, "a is full", "b is full", "c is full")

		disks["c"].TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 100 << 30})
		c.awaitNotReady("a", "no new values")
		c.awaitNotReady("b", "no new values")
		c.awaitReady(c.node("c"))

		c.kill("c")
		c.awaitReady(c.node("a"))
		c.awaitReady(c.node("b"))
	})
}

func TestFullNodeYieldsOnlyToReadyNodeThatIsBetterOff(t *testing.T) {
	type ids = []partition.NodeID
	const self, other = 1, 2
	full := &NodeReport{Disk: &limits.Space{ReadOnly: true}}
	for what, c := range map[string]struct {
		other    *NodeReport
		inSync   ids
		caughtUp bool
		yields   bool
	}{
		"the other has space":                  {&NodeReport{}, ids{self, other}, true, true},
		"the other is new, and catches up":     {&NodeReport{NotReady: "catching up"}, ids{self}, true, false},
		"both are full":                        {full, ids{other}, true, false},
		"restarted, and behind the other":      {full, ids{other}, false, true},
		"restarted, and in sync":               {full, ids{self, other}, false, false},
		"restarted, and both are just as late": {full, ids{3}, false, false},
	} {
		m := &partition.Map{Table: []partition.Row{{InSync: c.inSync, Target: ids{self, other, 3}}}}
		peers := readyPeersOf(m, self, map[partition.NodeID]*NodeReport{other: c.other})
		if got := peers.areBetterOff(c.caughtUp); got != c.yields {
			t.Errorf("%s: the node yields: %t, want %t", what, got, c.yields)
		}
	}
}
