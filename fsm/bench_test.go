package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// BenchmarkLargeCluster models the cost of the map in a cluster of 300 nodes, which hardly any machine could run. Each
// partition has three replicas. One case is a join, the other a node that fails and is later replaced. The time is what
// each node needs to apply the resulting log entries. The other metrics are:
//
//	CPU-ms       the same as CPU time, which is more reliable on a busy machine
//	entries      in the log
//	B/entry      their mean size
//	KB/snapshot  size of the map
//	leases       how many nodes a primary needs lease grants from, on average
//	successors   how many nodes take over from a failed one, on average
//	peak         primaries on one node after the worst failure, relative to the mean
//
// The last two assume that each partition's first follower takes over. A real failover spreads over all followers.
func BenchmarkLargeCluster(b *testing.B) {
	for _, partitions := range []int{1024, 4096, 16384} {
		c := newModelCluster(b, 300, partitions)
		for _, change := range []struct {
			name string
			do   func()
		}{{"join", c.joinOne}, {"loss", c.loseOne}} {
			snapshot := seal(c.State)
			c.entries = nil
			change.do()
			entries := c.entries

			b.Run(fmt.Sprintf("%s/%d_partitions", change.name, partitions), func(b *testing.B) {
				used, runs := time.Duration(0), 0
				for b.Loop() {
					b.StopTimer()
					m := newMachine(1, 1, func(err error) { b.Error(err) })
					if err := m.Restore(readCloser(snapshot)); err != nil {
						b.Fatal(err)
					}

					start := harness.CPUTime()
					b.StartTimer()
					for _, e := range entries {
						m.Apply(e)
					}
					used, runs = used+harness.CPUTime()-start, runs+1
				}

				b.ReportMetric(float64(used.Microseconds())/1000/float64(runs), "CPU-ms")
				size := 0
				for _, e := range entries {
					size += len(e.Data)
				}

				leases, successors, peak := c.spread()
				b.ReportMetric(float64(len(entries)), "entries")
				b.ReportMetric(float64(size/len(entries)), "B/entry")
				b.ReportMetric(float64(len(snapshot))/1000, "KB/snapshot")
				b.ReportMetric(leases, "leases")
				b.ReportMetric(successors, "successors")
				b.ReportMetric(peak, "peak")
			})
		}
	}
}

// modelCluster models a cluster without running any nodes, by appending the entries that they would propose.
type modelCluster struct {
	*testLog
	entries []*raft.Log
}

// newModelCluster returns a settled cluster whose nodes have all joined the first one.
func newModelCluster(b *testing.B, nodes, partitions int) *modelCluster {
	b.Helper()
	c := &modelCluster{testLog: newTestLog(b, partitions)}
	for id := 2; id <= nodes; id++ {
		c.add(partition.NodeID(id))
	}
	c.settle()
	return c
}

func (c *modelCluster) appendEntry(proposer partition.NodeID, command command) {
	c.t.Helper()
	h := header{proposer, 1, c.number[proposer] + 1}
	c.entries = append(c.entries, logEntry(1, h, command))
	c.mustPropose(proposer, command)
}

func (c *modelCluster) add(id partition.NodeID) {
	c.t.Helper()
	c.appendEntry(1, &AddPeer{ID: id, JoinID: uint64(id), Name: fmt.Sprintf("node%d", id), Address: fmt.Sprintf("10.0.0.%d:8080", id)})
	c.appendEntry(id, &ImportDone{})
}

// change has each node propose its changes in one entry, or in as few as possible.
func (c *modelCluster) change(changes map[partition.NodeID][]partition.Change) {
	c.t.Helper()
	for _, p := range slices.Clone(c.Map.Peers) {
		for part := range slices.Chunk(changes[p.ID], maxChanges) {
			c.appendEntry(p.ID, &changeReplicas{part})
		}
	}
}

// settle has all primaries bring their partitions to the targets.
func (c *modelCluster) settle() {
	c.t.Helper()
	for !c.Map.Settled() {
		changes := make(map[partition.NodeID][]partition.Change)
		for _, p := range c.Map.Peers {
			changes[p.ID] = nextChanges(c.Map, p.ID)
		}
		c.change(changes)
	}
}

func (c *modelCluster) joinOne() {
	c.add(partition.NodeID(len(c.Map.Peers) + 1))
	c.settle()
}

// loseOne fails a node. Followers take over its primaries, and the other primaries drop it. Then it is marked as
// replaced, and other nodes rebuild its replicas.
func (c *modelCluster) loseOne() {
	lost := partition.NodeID(len(c.Map.Peers) / 2)
	changes := make(map[partition.NodeID][]partition.Change)
	for i, row := range c.Map.Rows {
		if !slices.Contains(row.InSync, lost) {
			continue
		}
		others := slices.DeleteFunc(slices.Clone(row.Target), func(id partition.NodeID) bool { return id == lost })
		changes[others[0]] = append(changes[others[0]], partition.Change{
			Partition: partition.ID(i), Epoch: row.Epoch, Primary: others[0], InSync: sorted(others),
		})
	}
	c.change(changes)
	c.appendEntry(1, &peerState{lost, 1, peerDown})
	c.appendEntry(1, &peerState{lost, 1, peerReplaced})
	c.settle()
}

// spread returns how the load is spread over the nodes, see BenchmarkLargeCluster.
func (c *modelCluster) spread() (leases, successors, peak float64) {
	leads := make(map[partition.NodeID]int)
	leasesOf := make(map[[2]partition.NodeID]bool) // primary and follower
	inherits := make(map[[2]partition.NodeID]int)  // primary and first follower
	for _, row := range c.Map.Rows {
		leads[row.Primary]++
		inherits[[2]partition.NodeID{row.Primary, row.Target[1]}]++
		for _, id := range row.Target[1:] {
			leasesOf[[2]partition.NodeID{row.Primary, id}] = true
		}
	}
	maxLed := 0
	for pair, more := range inherits {
		maxLed = max(maxLed, leads[pair[1]]+more)
	}
	nodes := float64(len(leads))
	return float64(len(leasesOf)) / nodes, float64(len(inherits)) / nodes, float64(maxLed) * nodes / float64(len(c.Map.Rows))
}
