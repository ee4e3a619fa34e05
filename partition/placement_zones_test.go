package partition_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// setZones assigns the peers to zones in order: sizes[0] peers to the first, and so on.
func (w *testMap) setZones(sizes ...int) {
	i := 0
	for z, size := range sizes {
		for range size {
			w.Peers[i].Zone = fmt.Sprint(z)
			i++
		}
	}
}

// drawZones assigns each peer to a random one of at most maxZones zones.
func (w *testMap) drawZones(t *rapid.T, maxZones int) {
	all := slices.Collect(count(maxZones))
	all = all[:rapid.SampledFrom(all).Draw(t, "zones")]
	for i := range w.Peers {
		w.Peers[i].Zone = fmt.Sprint(rapid.SampledFrom(all).Draw(t, "zone"))
	}
}

// zones returns how many of the nodes are in each zone.
func (w *testMap) zones(nodes []partition.NodeID) map[string]int {
	zones := map[string]int{}
	for _, id := range nodes {
		p, _ := w.Peer(id)
		zones[p.Zone]++
	}
	return zones
}

// crowding returns how many pairs of replicas share a zone. Replicas that are spread over more zones, and more
// evenly, have fewer such pairs.
func (w *testMap) crowding(targets ...[]partition.NodeID) int {
	pairs := 0
	for _, target := range targets {
		for _, n := range w.zones(target) {
			pairs += n * (n - 1) / 2
		}
	}
	return pairs
}

// maxReplicas returns how many replicas a node may have: twice its even share.
func (w *testMap) maxReplicas() int {
	nodes, total := len(w.eligible()), len(w.Rows)*w.wanted()
	return min(len(w.Rows), max(2*total/nodes, (total+nodes-1)/nodes))
}

// minCrowding returns the lowest crowding that any plan can have. It gives out one replica after the other,
// to the zone where it makes the fewest pairs.
func (w *testMap) minCrowding() int {
	zones, replicas, pairs := w.zones(w.eligible()), map[string]int{}, 0
	names := slices.Sorted(maps.Keys(zones))
	for range len(w.Rows) * w.wanted() {
		best := ""
		for _, z := range names {
			if replicas[z] < zones[z]*w.maxReplicas() && (best == "" || replicas[z]/len(w.Rows) < replicas[best]/len(w.Rows)) {
				best = z
			}
		}
		pairs += replicas[best] / len(w.Rows)
		replicas[best]++
	}
	return pairs
}

// checkZones fails unless the targets are complete, spread over zones as well as possible, and even inside each
// zone.
func (w *testMap) checkZones(t failer) {
	t.Helper()
	replicas, primaries := map[partition.NodeID]int{}, map[partition.NodeID]int{}
	for p, target := range w.targets() {
		if len(target) != w.wanted() || len(slices.Compact(sorted(target))) != len(target) {
			t.Fatalf("partition %d: got target %v, want %d different nodes", p, target, w.wanted())
		}
		for _, id := range target {
			replicas[id]++
		}
		primaries[target[0]]++
	}

	if got, want := w.crowding(w.targets()...), w.minCrowding(); got != want {
		t.Fatalf("%d pairs of replicas share a zone, want %d", got, want)
	}

	lowest, highest := map[string]int{}, map[string]int{}
	for _, id := range w.eligible() {
		p, _ := w.Peer(id)
		if replicas[id] > w.maxReplicas() {
			t.Fatalf("node %v has %d replicas, want at most twice its even share, %d", id, replicas[id], w.maxReplicas())
		}

		if low, known := lowest[p.Zone]; !known || replicas[id] < low {
			lowest[p.Zone] = replicas[id]
		}
		highest[p.Zone] = max(highest[p.Zone], replicas[id])
		if highest[p.Zone] > lowest[p.Zone]+1 {
			t.Fatalf("zone %s has nodes with %d and %d replicas, want equally many", p.Zone, lowest[p.Zone], highest[p.Zone])
		}

		share := len(w.Rows) / len(w.eligible())
		if share >= 16 && (primaries[id] < share || primaries[id] > share+1) { // few partitions may not allow it
			t.Fatalf("node %v has %d primaries, want %d or one more", id, primaries[id], share)
		}
	}
}

// Small plans are compared with all possible placements. A plan must be optimal first in zone spread and then in
// balance, and nearly optimal in the number of moves.
func TestPlanSpreadsOverZonesOptimally(t *testing.T) {
	const pair, square, move = 1_000_000, 1000, 1 // costs
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 6, 4)
		w.drawZones(t, 4)
		before := w.targets()
		w.plan()
		nodes, after := w.eligible(), w.targets()

		rows := allChoices(nodes, w.wanted(), before)
		for _, choices := range rows {
			for i, c := range choices {
				var ids []partition.NodeID
				for _, n := range c.nodes {
					ids = append(ids, nodes[n])
				}
				choices[i].cost = c.cost*move + w.crowding(ids)*pair
			}
		}

		squares := func(at counts) int {
			sum := 0
			for _, n := range at {
				sum += int(n) * int(n) * square
			}
			return sum
		}

		var at counts
		for _, id := range slices.Concat(after...) {
			at[slices.Index(nodes, id)]++
		}
		got := w.crowding(after...)*pair + squares(at) + moved(before, after)*move
		if want := cheapest(rows, w.maxReplicas(), squares); got < want || got > want+2*move {
			t.Fatalf("a plan with the cost %d, want %d\npeers  %v\nbefore %v\nafter  %v", got, want, w.Peers, before, after)
		}

		got = handovers(w.Rows, before, after)
		if want := fewestHandovers(nodes, w.Rows, before, after); want >= 0 && got != want {
			t.Fatalf("%d handovers, want %d\npeers  %v\nbefore %v\nafter  %v", got, want, w.Peers, before, after)
		}
	})
}

// Peers join, leave, and fail alone or with their whole zone.
func TestPlanSpreadsOverZonesThroughAnyHistory(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		nodes := rapid.SampledFrom(slices.Collect(count(20))).Draw(t, "nodes")
		w := newTestMap(shape{
			nodes:      nodes,
			partitions: 16 * nodes,
			replicas:   rapid.SampledFrom(slices.Collect(count(5))).Draw(t, "replicas"),
		})
		w.plan()
		w.settle(every)
		w.drawZones(t, 6)
		zone := func() string { return w.Peers[rapid.IntRange(0, len(w.Peers)-1).Draw(t, "peer of the zone")].Zone }

		for range rapid.IntRange(1, 8).Draw(t, "changes") {
			before := w.targets()
			w.plan()
			w.checkZones(t)
			checkFewMoves(t, w, before)

			z, lost := zone(), rapid.IntRange(0, 3).Draw(t, "a zone is lost at 0, and comes back at 1")
			for i, p := range w.Peers {
				if p.Zone == z && p.State != partition.Leaving && lost < 2 {
					w.Peers[i].State = []partition.PeerState{partition.Replaced, partition.Active}[lost]
				}
			}
			w.change(t)
			for i := range w.Peers {
				if w.Peers[i].Zone == "" { // it has joined
					w.Peers[i].Zone = z
				}
			}
		}
	})
}

// checkFewMoves fails if a plan moves many more replicas than the nodes' counts require. It skips a plan that
// changes the spread over zones, because that moves replicas too.
func checkFewMoves(t failer, w *testMap, before [][]partition.NodeID) {
	t.Helper()
	if w.crowding(before...) != w.crowding(w.targets()...) {
		return
	}
	count := map[partition.NodeID]int{}
	for p, target := range w.targets() {
		for _, id := range before[p] {
			count[id]--
		}
		for _, id := range target {
			count[id]++
		}
	}
	need := 0
	for _, more := range count {
		need += max(0, more)
	}
	if got := moved(before, w.targets()); got > need+need/2+16 {
		t.Fatalf("moved %d replicas, want about %d", got, need)
	}
}

// When the last peer reports its zone, hardly any replicas move but those that share a zone.
func TestPlanMovesFewReplicasWhenZonesAreEnabled(t *testing.T) {
	for _, x := range []struct {
		shape
		zones []int
	}{
		{shape{nodes: 9, partitions: 1024, replicas: 3}, []int{3, 3, 3}},
		{shape{nodes: 10, partitions: 1024, replicas: 3}, []int{5, 5}},
		{shape{nodes: 15, partitions: 1024, replicas: 3}, []int{3, 3, 3, 3, 3}},
		{shape{nodes: 9, partitions: 1024, replicas: 3}, []int{9}},
	} {
		t.Run(fmt.Sprint(x.shape, x.zones), func(t *testing.T) {
			w := x.settled()
			before, need := w.targets(), 0
			w.setZones(x.zones...)
			for _, target := range before {
				need += min(w.wanted(), len(x.zones)) - len(w.zones(target))
			}

			w.plan()
			w.checkZones(t)
			if got := moved(before, w.targets()); got > need+need/10 {
				t.Errorf("moved %d replicas, want %d", got, need)
			}

			w.settle(every)
			if got := w.UnservedWithout(); len(x.zones) > 1 && len(got) > 0 || w.LackingZones() > 0 {
				t.Errorf("got %v partitions that need one zone, and %d that lack one, want none", got, w.LackingZones())
			}
		})
	}
}

// A node that joins gets replicas from others, and only as many as it should have.
func TestPlanWithZonesMovesLittleMoreThanJoiningNodesShare(t *testing.T) {
	for _, zones := range [][]int{{3, 3, 3}, {5, 5}, {3, 3, 3, 3, 3}, {5, 5, 5, 5, 5, 5, 5, 5}} {
		w := shape{nodes: len(zones) * zones[0], partitions: 1024, replicas: 3}.settled()
		w.setZones(zones...)
		w.plan()
		w.settle(every)
		before, joiner := w.targets(), w.join()
		for i := range w.Peers {
			if w.Peers[i].ID == joiner {
				w.Peers[i].Zone = "0"
			}
		}
		w.plan()
		w.checkZones(t)
		got := 0
		for _, target := range w.targets() {
			if slices.Contains(target, joiner) {
				got++
			}
		}
		if all := moved(before, w.targets()); all > got+got/20 {
			t.Errorf("zones %v: moved %d replicas, want the joiner's %d", zones, all, got)
		}
	}
}

// One node is alone in its zone. It gets twice its even share, and other zones have the rest. The example in
// placement_zones.go has these numbers.
func TestPlanCapsQuotaOfSmallZone(t *testing.T) {
	w := newTestMap(shape{nodes: 10, partitions: 900, replicas: 3})
	w.setZones(5, 4, 1)
	w.plan()
	w.settle(every)
	w.checkZones(t)
	if got, want := w.zones(slices.Concat(w.targets()...)), map[string]int{"0": 1200, "1": 960, "2": 540}; !maps.Equal(got, want) {
		t.Errorf("the zones have %v replicas, want %v", got, want)
	}
	if got := w.LackingZones(); got != 360 {
		t.Errorf("%d partitions lack a zone, want 360", got)
	}
	if got := w.UnservedWithout(); len(got) > 0 {
		t.Errorf("got %v partitions that need one zone, want none", got)
	}
}

// If a zone is lost, its primaries are spread over all other zones. The second node of a target takes over.
func TestPrimariesOfZoneFailOverToAllOtherZones(t *testing.T) {
	w := newTestMap(shape{nodes: 9, partitions: 1024, replicas: 3})
	w.setZones(3, 3, 3)
	w.plan()
	next := map[string]int{}
	for _, target := range w.targets() {
		first, _ := w.Peer(target[0])
		second, _ := w.Peer(target[1])
		next[first.Zone+" to "+second.Zone]++
	}
	for way, n := range next {
		if len(next) != 6 || n < 1024/6*3/4 {
			t.Errorf("%d partitions go from zone %s, want about a sixth (%v)", n, way, next)
		}
	}
}

// Three nodes hold replicas of the same 8 of 30 partitions and no others, so they cannot lead their even share of nine.
func TestPlanAssignsAllPrimariesWhenBalanceIsImpossible(t *testing.T) {
	w := newTestMap(shape{nodes: 10, partitions: 30, replicas: 3})
	w.setZones(1, 9)

	others := 0
	for p := range w.Rows {
		nodes := []int{1, 2, 3}
		if p >= 8 {
			nodes = []int{4 + others%6, 4 + (others+1)%6, 4 + (others+2)%6}
			others += 3
		}
		if p >= 12 {
			nodes[2] = 0
			others--
		}
		for _, n := range nodes {
			w.Rows[p].Target = append(w.Rows[p].Target, w.Peers[n].ID)
		}
	}

	before := w.targets()
	w.plan()
	w.checkZones(t)

	primaries := map[partition.NodeID]int{}
	for _, target := range w.targets() {
		primaries[target[0]]++
	}
	for id, n := range primaries {
		if n < 2 || n > 4 {
			t.Errorf("node %v has %d primaries, want 3 or one more or less", id, n)
		}
	}

	if n := moved(before, w.targets()); n != 0 {
		t.Errorf("moved %d replicas, want none: the test shows nothing", n)
	}
}

func BenchmarkPlanZones1000x65536(b *testing.B) {
	w := shape{nodes: 1000, partitions: 65536, replicas: 3}.settled()
	w.setZones(slices.Repeat([]int{100}, 10)...)
	w.plan()
	w.settle(every)
	w.set(w.Peers[1].ID, partition.Leaving)
	for b.Loop() {
		partition.Plan(&w.Map)
	}
}

// TestPlacementWithZonesIsStableAcrossReleases is TestPlanNeverChanges for clusters with zones.
func TestPlacementWithZonesIsStableAcrossReleases(t *testing.T) {
	w := newTestMap(shape{nodes: 12, partitions: 512, replicas: 3})
	w.plan()
	w.settle(every)

	for _, step := range []struct {
		name   string
		change func()
		want   uint64
	}{
		{"three zones", func() { w.setZones(4, 4, 4) }, 0x3ad4c394a7be3015},
		{"a node is replaced half way", func() {
			w.settle(func(p int) bool { return p%2 == 0 })
			w.set(w.Peers[2].ID, partition.Replaced)
		}, 0xb4f13bd78be570d8},
		{"a zone is lost", func() {
			for _, p := range w.Peers[4:8] {
				w.set(p.ID, partition.Replaced)
			}
		}, 0xde86f9c2d4a1d98f},
		{"all are back, in five zones", func() {
			for _, p := range w.Peers {
				w.set(p.ID, partition.Active)
			}
			w.setZones(3, 3, 3, 2, 1)
		}, 0xacf130d1d02d7dc8},
		{"two leave", func() {
			w.settle(every)
			w.set(w.Peers[0].ID, partition.Leaving)
			w.set(w.Peers[9].ID, partition.Leaving)
		}, 0xffae7c92bbaeb878},
		{"a zone is too small", func() { w.setZones(6, 5, 1) }, 0x96c7c807d3b888f},
	} {
		step.change()
		w.plan()
		if got := sum(w.targets()); got != step.want {
			t.Errorf("%s: got targets with sum %#x, want %#x", step.name, got, step.want)
		}
	}
}
