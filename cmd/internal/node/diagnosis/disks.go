package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

// stalledNodes returns the nodes whose disks hang.
func (s *evaluation) stalledNodes() []status.NodeStatus {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n status.NodeStatus) bool { return !n.Responsive || n.DiskStall == 0 })
}

// countStalled counts the partitions with an in-sync replica on a disk that hangs.
func (s *evaluation) countStalled(m *partition.Map) int {
	stalled := s.stalledNodes()
	return member.CountRows(m, func(row *partition.Row) bool {
		return slices.ContainsFunc(stalled, func(n status.NodeStatus) bool { return slices.Contains(row.InSync, n.ID) })
	})
}

// reportStalls reports the nodes whose disks hang, except those that reportSlowNodes reports for a slow disk.
func (s *evaluation) reportStalls() {
	stalled := slices.DeleteFunc(s.stalledNodes(), func(n status.NodeStatus) bool { return n.Slow == "disk" })
	if len(stalled) == 0 {
		return
	}

	var longest time.Duration
	for _, n := range stalled {
		longest = max(longest, n.DiskStall)
	}
	s.addReason("the storage of %s has hung for %s; requests resume when the storage responds; %s", formatNames(stalled), english.Duration(longest),
		remedy.Inspect.As("check the system log, and whether the storage is taking a snapshot or failing over"))
}

// A disk gets a note if its delay exceeds slowDiskFloor plus slowDiskFactor times the median delay.
const (
	slowDiskFactor = 4
	slowDiskFloor  = 10 * time.Millisecond
)

// noteSlowDisks notes disks that delay writes, but not enough for the cluster to bypass their nodes.
func (s *evaluation) noteSlowDisks() {
	measured := slices.DeleteFunc(slices.Clone(s.Nodes), func(n status.NodeStatus) bool { return !n.Responsive || n.DiskDelay == 0 })
	if len(measured) == 0 {
		return
	}

	var delays []time.Duration
	for _, n := range measured {
		delays = append(delays, n.DiskDelay)
	}
	slices.Sort(delays)
	medianDelay := delays[(len(delays)-1)/2]

	for _, n := range measured {
		if n.Slow == "" && n.DiskDelay > slowDiskFloor+slowDiskFactor*medianDelay {
			s.Notes = append(s.Notes, fmt.Sprintf("writes wait for the disk of %s, which takes %d ms while other disks take %d ms; %s",
				n.Name, n.DiskDelay.Milliseconds(), max(medianDelay.Milliseconds(), 1), slowCauses["disk"].advice))
		}
	}
}
