package node

import (
	"errors"
	"slices"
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
	c.awaitStatus("for room for a replica", "left on a, b, c, d")
	c.eventually(time.Minute, "repaired as far as there is room", func() error {
		if m := c.node("a").Ring(); member.CountRows(m, (*partition.Row).Settled) < len(m.Table) {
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

func TestPartitionBelowMinimumIsRepairedFromRepairReserve(t *testing.T) {
	runSim(t, func(c *cluster) {
		disks := c.loseTwoOfFive(138)
		c.awaitStatus("all keys can be read and written", "for room for a replica")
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

func TestUrgentDemand(t *testing.T) {
	type ids = []partition.NodeID
	const self, leaving, dead = 3, 4, 5
	for name, test := range map[string]struct {
		row  partition.Row
		want urgentDemand
	}{
		"takes writes":              {partition.Row{InSync: ids{1, 2}, Target: ids{1, 2, self}}, urgentDemand{}},
		"no node has room":          {partition.Row{InSync: ids{1}, Target: ids{1}}, urgentDemand{short: 1, unplaced: 1}},
		"only on this node":         {partition.Row{InSync: ids{self}, Target: ids{self}}, urgentDemand{short: 1}},
		"first new replica":         {partition.Row{InSync: ids{1}, Target: ids{self, 2, 1}}, urgentDemand{short: 1, incoming: 1, preferred: 1}},
		"second new replica":        {partition.Row{InSync: ids{1}, Target: ids{2, self, 1}}, urgentDemand{short: 1}},
		"a stale replica is enough": {partition.Row{InSync: ids{1}, Former: ids{2}, Target: ids{1, self, 2}}, urgentDemand{short: 1}},
		"replaces a leaving node":   {partition.Row{InSync: ids{1, leaving}, Target: ids{1, self}}, urgentDemand{preferred: 1}},
		"nobody can send it":        {partition.Row{InSync: ids{dead}, Target: ids{self}}, urgentDemand{preferred: 1}},
	} {
		test.row.Primary, test.row.MinInSync = test.row.InSync[0], 2
		m := &partition.Map{Settings: partition.Settings{Replicas: 3}, Table: []partition.Row{test.row}, Peers: []partition.Peer{
			{ID: 1, State: partition.Active}, {ID: 2, State: partition.Active}, {ID: self, State: partition.Active},
			{ID: leaving, State: partition.Leaving}, {ID: dead, State: partition.Replaced},
		}}
		if got := urgentDemandOn(m, self); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

// Three of five replicas take writes, so placement has no reason to prefer the fourth.
func TestUrgentDemandFollowsFeatureLevel(t *testing.T) {
	type ids = []partition.NodeID
	for level, want := range map[partition.Level]int{partition.HalfInSyncLevel - 1: 1, partition.HalfInSyncLevel: 0} {
		m := &partition.Map{Level: level, Settings: partition.Settings{Replicas: 5}}
		m.Peers = []partition.Peer{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}, {ID: 5}}
		m.Table = []partition.Row{{Primary: 1, InSync: ids{1, 2, 3}, Target: ids{1, 2, 3, 4, 5}, MinInSync: 3}}
		if got := urgentDemandOn(m, 4).preferred; got != want {
			t.Errorf("level %d: %d replicas are preferred, want %d", level, got, want)
		}
	}
}

// Ten partitions wait. Five would fit if they had the typical size, but they are far larger.
func TestUrgentRepairBacksOffIfReplicasDoNotFit(t *testing.T) {
	limits := runLimiter(50, 3600, func(_, limit int) occupancy {
		pending := limit - 50
		return occupancy{
			replicaUsage: replicaUsage{placed: 50, pending: pending}, headroom: -200, refused: pending > 0, refusedUrgent: pending > 0,
			urgent: urgentDemand{short: 10, unplaced: 10 - pending, incoming: pending, preferred: pending},
		}
	})
	if tries := len(limits) / 2; tries < 6 || tries > 12 || !slices.Equal(limits[:4], []int{55, 50, 51, 50}) {
		t.Errorf("%d tries in an hour: %v", tries, limits)
	}
}
