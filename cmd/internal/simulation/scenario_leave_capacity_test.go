package simulation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition/admin"
)

// tightDisk is free space on a disk of 100 GiB that is enough for clients, but not for new replicas.
const tightDisk = node.DefaultDiskReserve * 3 / 2

func withRepairReserve(cfg *Config) { cfg.RepairReserve = node.DefaultDiskReserve }

// startWithDisks starts a cluster with data. It returns the keys, and a function to set the free space of all disks.
func (c *cluster) startWithDisks(names ...string) (m *machines, keys []string, setFree func(bytes uint64)) {
	m = newMachines(c, memoryDir(c.t), names...)
	setFree = func(bytes uint64) {
		for _, name := range names {
			m.disk(name).freeBytes.Store(bytes)
		}
		time.Sleep(5 * time.Second) // until the nodes have measured it
	}
	setFree(ampleFreeBytes)
	for _, name := range names {
		m.open(name, withRepairReserve)
	}
	m.formCluster(names...)
	keys = numbered("k", 60)
	c.putAll(names[0], keys, "v")
	return m, keys, setFree
}

func TestClusterChangesAreRejectedWhenNodesLackSpaceForNewReplicas(t *testing.T) {
	runSim(t, func(c *cluster) {
		_, keys, setFree := c.startWithDisks("a", "b", "c", "d")
		c.start("x", inMemoryByChoice)
		setFree(tightDisk)
		before := c.node("a").Ring()
		for _, method := range []string{"GET", "POST"} {
			a, err := c.client("d").Do(method, "/dht/leave", nil)
			if a.Status != 409 {
				t.Fatalf("%s /dht/leave: got %+v, %v, want 409", method, a, err)
			}
			expectWords(t, a.Body, "d cannot leave", "the other nodes need about", "add a node")
		}
		_, err := c.tryJoin("d", "x")
		errIs(t, err, admin.ErrConflict)
		expectWords(t, err, "the other nodes need about")
		_, err = c.tryConfigure("a", admin.SettingsChange{Replicas: 4, Missing: 404})
		errIs(t, err, admin.ErrConflict)
		expectWords(t, err, "4 replicas do not fit", "stays at 3")
		if after := c.node("a").Ring(); after.Version != before.Version || c.node("d").State().Get().Leave != nil {
			t.Errorf("something has begun: the ring version went from %d to %d", before.Version, after.Version)
		}
		c.putAll("d", keys, "new")

		c.configure("a", admin.SettingsChange{Replicas: 2}) // which needs no space
		setFree(ampleFreeBytes)
		time.Sleep(20 * time.Second) // until the nodes take replicas again
		c.leave("d")
		setFree(tightDisk)
		c.configure("a", admin.SettingsChange{Replicas: 1})
		c.expectAll(keys, "new", "a")
	})
}

// The other nodes already hold all the data, so their free space does not matter.
func TestLeaveNeedsNoFreeSpaceWhenNoReplicasMove(t *testing.T) {
	runSim(t, func(c *cluster) {
		_, keys, setFree := c.startWithDisks("a", "b", "c")
		setFree(tightDisk)
		c.configure("a", admin.SettingsChange{Replicas: 5})
		c.leave("c")
		c.expectAll(keys, "v", "a")
	})
}

func TestDeadNodeCanBeRemovedEvenIfOtherNodesLackSpace(t *testing.T) {
	runSim(t, func(c *cluster) {
		m, keys, setFree := c.startWithDisks("a", "b", "c", "d")
		setFree(tightDisk)
		m.kill([]string{"d"})
		if report, err := c.forget("a", "d", false); err != nil || !report.Gone || report.Shortfall <= 0 {
			t.Errorf("forget d: got %+v, %v, want it gone, and a shortfall", report, err)
		}
		c.putAll("a", keys, "new")
	})
}

// The leave has started while there was space. All nodes restart in the middle of it.
func TestLeaveStallIsReportedAndCanBeCancelled(t *testing.T) {
	runSim(t, func(c *cluster) {
		m, keys, setFree := c.startWithDisks("a", "b", "c", "d")
		if err := c.node("d").State().Update(func(s *datadir.State) { s.Leave = &datadir.LeaveIntent{Retire: true} }); err != nil {
			t.Fatal(err)
		}
		m.kill(m.names)
		setFree(tightDisk)
		for _, name := range m.names {
			m.open(name, withRepairReserve)
			m.release(name)
		}

		c.awaitNotReady("d", admin.ErrLeaveStalled.Error())
		expectWords(t, c.node("d").Ready(), "lack about", "dht leave --cancel d")
		expectWords(t, cancelLeave(c.node("a")), "no leave is under way at a; d is leaving: dht leave --cancel d")
		c.eventually(10*time.Second, "in the status", func() error {
			if reasons := c.status("a").Reasons; !strings.Contains(fmt.Sprint(reasons), "dht leave --cancel d") {
				return fmt.Errorf("reasons: %q", reasons)
			}
			return nil
		})
		c.putAll("a", keys, "new")
		c.connect("d").expectServed(false)

		setFree(ampleFreeBytes) // the estimate sees the space at once, placement only after the nodes raise their limits
		c.awaitNotReady("d", "lack room for")
		setFree(tightDisk)

		waiting := c.beginLeave("d")
		time.Sleep(time.Minute)
		if a, err := c.client("d").Do("DELETE", "/dht/leave", nil); err != nil || a.Status != 200 {
			t.Fatalf("DELETE /dht/leave: got %+v, %v", a, err)
		}
		errIs(t, <-waiting, member.ErrCancelled)
		c.awaitReplicas("a", 3)

		m.kill([]string{"d"})("d")
		c.awaitReady(c.node("d"))
		c.expectPeers("a", "b", "c", "d")
		c.expectAll(keys, "new", "d")
	})
}
