package partition_test

import (
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

func (w *testMap) drawWeights(t *rapid.T) {
	for i := range w.Peers {
		w.Peers[i].Weight = rapid.SampledFrom([]int{0, 0, 2, 3, 4, 10, partition.MaxWeight}).Draw(t, "weight")
	}
}

func (w *testMap) drawLimits(t *rapid.T) {
	for i := range w.Peers {
		w.Peers[i].Limited = rapid.Bool().Draw(t, "limited")
		w.Peers[i].Limit = len(w.Rows) * rapid.IntRange(0, 10).Draw(t, "tenths") / 10
	}
}

func (w *testMap) limit(id partition.NodeID) int {
	p, _ := w.Peer(id)
	return w.LimitOf(p)
}

func (w *testMap) hasCapacity() bool {
	slots := 0
	for _, id := range w.eligible() {
		slots += w.limit(id)
	}
	return slots >= len(w.Rows)*w.wanted()
}

// load counts the replicas and the primaries of each node in the targets.
func (w *testMap) load() (replicas, primaries map[partition.NodeID]int) {
	replicas, primaries = map[partition.NodeID]int{}, map[partition.NodeID]int{}
	for _, target := range w.targets() {
		for i, id := range target {
			replicas[id]++
			if i == 0 {
				primaries[id]++
			}
		}
	}
	return replicas, primaries
}

// fair divides total among the nodes by weight, up to their limits. It finds the level by bisection.
func (w *testMap) fair(total int, nodes []partition.NodeID, limit func(partition.NodeID) int) map[partition.NodeID]float64 {
	shares := map[partition.NodeID]float64{}
	for low, high := 0.0, float64(total); high-low > 1e-10; {
		level, sum := (low+high)/2, 0.0
		for _, id := range nodes {
			p, _ := w.Peer(id)
			shares[id] = min(float64(limit(id)), level*float64(p.Shares()))
			sum += shares[id]
		}
		if sum < float64(total) {
			low = level
		} else {
			high = level
		}
	}
	return shares
}

func checkShares(t failer, of string, got map[partition.NodeID]int, want map[partition.NodeID]float64) {
	t.Helper()
	for id, share := range want {
		if math.Abs(float64(got[id])-share) > 1 {
			t.Fatalf("node %v has %d %s, want %.2f\nall %v\nwant %v", id, got[id], of, share, got, want)
		}
	}
}

func (w *testMap) checkComplete(t failer) {
	t.Helper()
	for p, target := range w.targets() {
		if len(target) != w.wanted() || len(slices.Compact(sorted(target))) != len(target) {
			t.Fatalf("partition %d: got target %v, want %d different nodes", p, target, w.wanted())
		}
	}
}

func (w *testMap) checkStable(t failer) {
	t.Helper()
	if n := moved(w.targets(), partition.Plan(&w.Map)); n > 0 {
		t.Fatalf("a second plan moves %d replicas\npeers %+v\nfrom %v\nto   %v", n, w.Peers, w.Rows, partition.Plan(&w.Map))
	}
}

func TestPlacementFollowsNodeWeightsAfterRandomClusterChanges(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(1, 8).Draw(t, "nodes")
		w := newTestMap(shape{
			nodes:      nodes,
			partitions: rapid.IntRange(16*nodes, 300).Draw(t, "partitions"),
			replicas:   rapid.IntRange(1, 5).Draw(t, "replicas"),
		})
		for range 4 {
			w.change(t)
			w.drawWeights(t)
			w.plan()
			w.checkComplete(t)
			replicas, primaries := w.load()
			checkShares(t, "replicas", replicas, w.fair(len(w.Rows)*w.wanted(), w.eligible(), w.limit))
			if want := w.fair(len(w.Rows), w.eligible(), w.limit); slices.Min(slices.Collect(maps.Values(want))) >= 4 {
				checkShares(t, "primaries", primaries, want) // nodes with hardly any replicas may prevent it
			}
			w.checkStable(t)
		}
	})
}

func TestPlanIgnoresEqualWeights(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 8, 40)
		w.drawZones(t, 4)
		want, weight := partition.Plan(&w.Map), rapid.IntRange(1, partition.MaxWeight).Draw(t, "weight")
		for i := range w.Peers {
			w.Peers[i].Weight = weight
		}
		if got := partition.Plan(&w.Map); !slices.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestPlanMovesOnlyWeightedShareOfReplicasToJoiningNode(t *testing.T) {
	w := newTestMap(shape{nodes: 6, partitions: 1024, replicas: 3})
	w.plan()
	w.settle(every)
	before, id := w.targets(), w.join()
	w.Peers[slices.IndexFunc(w.Peers, func(p partition.Peer) bool { return p.ID == id })].Weight = 2
	w.plan()
	if replicas, _ := w.load(); replicas[id] != 768 || moved(before, w.targets()) != 768 {
		t.Errorf("the joiner gets %d replicas, and %d move; want 768 of 3,072", replicas[id], moved(before, w.targets()))
	}
}

// Zones come before weights, and limits before both.
func TestPlanWithZonesKeepsWeightsAndLimits(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := newTestMap(shape{
			nodes:      rapid.IntRange(1, 10).Draw(t, "nodes"),
			partitions: rapid.IntRange(1, 120).Draw(t, "partitions"),
			replicas:   rapid.IntRange(1, 5).Draw(t, "replicas"),
		})
		w.drawZones(t, 4)
		for range 3 {
			w.drawWeights(t)
			w.drawLimits(t)
			w.plan()
			if !w.hasCapacity() {
				continue
			}

			w.checkComplete(t)
			w.checkStable(t)
			replicas, _ := w.load()
			even := w.fair(len(w.Rows)*w.wanted(), w.eligible(), w.limit)
			maxReplicas := func(id partition.NodeID) int {
				return min(w.limit(id), max(int(2*even[id]+1e-5), int(math.Ceil(even[id]-1e-5))))
			}

			for zone := range w.zones(w.eligible()) {
				nodes := slices.DeleteFunc(w.eligible(), func(id partition.NodeID) bool { p, _ := w.Peer(id); return p.Zone != zone })
				quota, full := 0, true
				for _, id := range nodes {
					if replicas[id] > maxReplicas(id) {
						t.Fatalf("node %v has %d replicas, want at most %d", id, replicas[id], maxReplicas(id))
					}
					quota, full = quota+replicas[id], full && replicas[id] == maxReplicas(id)
				}
				checkShares(t, "replicas", replicas, w.fair(quota, nodes, maxReplicas))

				for p, target := range w.targets() {
					in := w.zones(target)
					if !full && slices.Max(slices.Collect(maps.Values(in))) > in[zone]+1 {
						t.Fatalf("partition %d has its replicas in the zones %v, although zone %s has room", p, in, zone)
					}
				}
			}

			w.settle(every)
		}
	})
}

// Zones are chosen before nodes, so with zones the balance can take a few moves.
func TestPlanForLowerReplicationFactorMovesAlmostNothing(t *testing.T) {
	for _, zones := range [][]int{nil, {2, 2, 2}} {
		w := newTestMap(shape{nodes: 6, partitions: 1024, replicas: 5})
		w.setZones(zones...)
		w.plan()
		w.settle(every)
		for _, w.Settings.Replicas = range []int{3, 2, 1} {
			before := w.targets()
			w.plan()
			w.checkBalance(t)
			if n := moved(before, w.targets()); n > 0 && zones == nil || n > len(w.Rows)/100 {
				t.Errorf("zones %v, %d replicas: %d are copied", zones, w.Settings.Replicas, n)
			}
			w.settle(every)
		}
	}
}
