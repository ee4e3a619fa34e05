package partition_test

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// afterTwoLosses returns a settled cluster with three replicas, whose first two peers have then been lost and replaced. Each
// peer has a zone from zones, if any, and a weight.
func afterTwoLosses(zones string, weights ...int) *testMap {
	w := newTestMap(shape{nodes: len(weights), partitions: 512, replicas: 3})
	for i := range w.Peers {
		w.Peers[i].Weight = weights[i]
		if zones != "" {
			w.Peers[i].Zone = zones[i : i+1]
		}
	}
	w.plan()
	w.settle(every)

	w.set(w.Peers[0].ID, partition.Replaced)
	w.set(w.Peers[1].ID, partition.Replaced)
	for p := range w.Rows {
		row := &w.Rows[p]
		row.MinInSync = 2
		row.InSync = slices.DeleteFunc(row.InSync, w.IsDown)
		row.Primary = row.InSync[0]
	}
	return w
}

// firstReplicas returns the nodes that hold a partition once it accepts writes again.
func firstReplicas(row *partition.Row, target []partition.NodeID) []partition.NodeID {
	first := slices.DeleteFunc(slices.Clone(target), func(id partition.NodeID) bool { return !row.HasData(id) })
	for _, id := range target {
		if len(first) < row.MinInSync && !row.HasData(id) {
			first = append(first, id)
		}
	}
	return first
}

// highestFirstLoad returns the most first replicas that any node has per unit of weight.
func (w *testMap) highestFirstLoad(targets [][]partition.NodeID) (highest float64) {
	loads := make(map[partition.NodeID]float64)
	for p, target := range targets {
		for _, id := range firstReplicas(&w.Rows[p], target) {
			peer, _ := w.Peer(id)
			loads[id] += 1 / float64(peer.Shares())
			highest = max(highest, loads[id])
		}
	}
	return highest
}

func (w *testMap) countZonesOf(nodes []partition.NodeID) int {
	zones := make(map[string]bool)
	for _, id := range nodes {
		peer, _ := w.Peer(id)
		zones[peer.Zone] = true
	}
	return len(zones)
}

// The sums pin the plans, because all releases of one level must compute the same plan.
func TestPlanEvensOutFirstReceivers(t *testing.T) {
	for name, test := range map[string]struct {
		w    *testMap
		want uint64
	}{
		"equal nodes":       {afterTwoLosses("", 1, 1, 1, 1, 1), 0x4700cdfe6ce15a3d},
		"weights":           {afterTwoLosses("", 2, 2, 1, 2, 2, 3, 3), 0x45d0bfa4bd47279},
		"two zones":         {afterTwoLosses("xyxxyy", 1, 1, 1, 1, 1, 1), 0x57486a4743fd42d3},
		"three zones":       {afterTwoLosses("xyxxyyzzzz", 1, 1, 1, 1, 1, 1, 1, 1, 1, 1), 0xf58cf93d572311e9},
		"zones and weights": {afterTwoLosses("xyxxyyzz", 2, 2, 1, 2, 1, 2, 2, 3), 0xd9d88872ec16c17c},
	} {
		t.Run(name, func(t *testing.T) {
			w := test.w
			w.Level = partition.CopiesLevel - 1
			unordered := partition.Plan(&w.Map)
			w.Level = partition.CopiesLevel
			w.plan()

			for p, row := range w.Rows {
				was := unordered[p]
				if row.Target[0] != was[0] || !slices.Equal(slices.Sorted(slices.Values(row.Target)), slices.Sorted(slices.Values(was))) {
					t.Errorf("partition %d: the target is %v, want the nodes and the primary of %v", p, row.Target, was)
				}
				if w.countZonesOf(firstReplicas(&row, row.Target)) < w.countZonesOf(firstReplicas(&row, was)) {
					t.Errorf("partition %d: the first replicas of %v are in fewer zones than those of %v", p, row.Target, was)
				}
			}
			if before, after := w.highestFirstLoad(unordered), w.highestFirstLoad(w.targets()); after >= before {
				t.Errorf("the highest load is %.1f, want less than the %.1f of the unordered plan", after, before)
			}
			if got := sum(w.targets()); got != test.want {
				t.Errorf("got targets with sum %#x, want %#x", got, test.want)
			}
			if sum(partition.Plan(&w.Map)) != sum(w.targets()) {
				t.Error("a second plan differs, which would interrupt transfers")
			}
		})
	}
}

func TestPlanPutsNoDownNodeFirst(t *testing.T) {
	for down := 2; down < 5; down++ {
		w := afterTwoLosses("", 1, 1, 1, 1, 1)
		id := w.Peers[down].ID
		w.set(id, partition.Down)
		unordered := partition.Plan(&w.Map)
		w.Level = partition.CopiesLevel
		for p, target := range partition.Plan(&w.Map) {
			if row := &w.Rows[p]; slices.Contains(firstReplicas(row, target), id) && !slices.Contains(firstReplicas(row, unordered[p]), id) {
				t.Fatalf("partition %d: %v puts node %v first, which is down", p, target, id)
			}
		}
	}
}
