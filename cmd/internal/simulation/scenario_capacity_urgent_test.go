package simulation

import (
	"errors"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// loseTwoOfFive fills five nodes evenly, with that many partitions of one value. It crashes one, lets the repair fill
// the others up to their repair reserves, and crashes another. It returns the disks of the survivors.
func (c *cluster) loseTwoOfFive(partitions int) map[string]*sizedDisk {
	c.partitions = partitions
	disks := make(map[string]*sizedDisk)
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		disks[name] = c.startSized(name, testDisk)
	}

	keys := make([]string, partitions)
	for _, key := range numbered("k", 20*partitions) {
		keys[harness.PartitionOf(key, partitions)] = key
	}
	c.fill(keys, 0)
	time.Sleep(12 * time.Second) // until the store's estimates are exact

	c.crash("e")
	c.awaitStatus("for space to build a replica", "left on a, b, c, d")
	c.eventually(time.Minute, "repaired as far as there is room", func() error {
		if m := c.node("a").Ring(); member.CountRows(m, (*partition.Row).Settled) < len(m.Rows) {
			return errors.New("replicas move")
		}
		return nil
	})

	c.crash("d")
	c.eventually(time.Minute, "below the minimum", func() error {
		if c.shortPartitions() == 0 {
			return errors.New("all partitions take writes")
		}
		return nil
	})

	delete(disks, "d")
	delete(disks, "e")
	return disks
}

func (c *cluster) shortPartitions() int {
	return member.CountRows(c.node("a").Ring(), (*partition.Row).IsShort)
}

func (c *cluster) expectNeverFull(disks map[string]*sizedDisk) {
	c.t.Helper()
	for name, disk := range disks {
		if err, free := c.node(name).Ready(), disk.minFree.Load(); err != nil || free < testReserve {
			c.t.Errorf("%s had only %d bytes free, and says %v", name, free, err)
		}
	}
}

func TestRepairUsesReservedSpaceForPartitionBelowMinInSync(t *testing.T) {
	runSim(t, func(c *cluster) {
		disks := c.loseTwoOfFive(138)
		c.awaitStatus("all keys can be read and written", "for space to build a replica")
		c.expectStableMap()
		if short := c.shortPartitions(); short > 0 {
			t.Errorf("%d partitions refuse writes", short)
		}
		c.expectNeverFull(disks)
	})
}

func TestUrgentRepairStopsAboveDiskReserve(t *testing.T) {
	runSim(t, func(c *cluster) {
		disks := c.loseTwoOfFive(170) // two replicas of each are more than the three have above their disk reserves
		time.Sleep(time.Minute)
		if c.shortPartitions() == 0 {
			t.Error("all partitions were repaired, although they cannot fit")
		}
		for name, disk := range disks {
			if free := disk.minFree.Load(); free > testReserve+testReserve/2 {
				t.Errorf("%s has kept %d bytes free while partitions refuse writes", name, free)
			}
		}
		c.expectNeverFull(disks)
	})
}
