package partition_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// Any placement, even one that Plan would never produce, is balanced with the fewest moves, as found by brute force.
func TestPlanMovesFewestReplicas(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		for range 20 { // placements that need a path of several moves are rare
			w := drawTestMap(t, 6, 8)
			before := w.targets()
			w.plan()
			w.checkBalance(t)
			nodes, after := w.eligible(), w.targets()
			if got, want := moved(before, after), fewestMoves(nodes, w.wanted(), before); got != want {
				t.Fatalf("moved %d replicas, want %d\nnodes  %v\nbefore %v\nafter  %v", got, want, nodes, before, after)
			}
			got, want := handovers(w.Rows, before, after), fewestHandovers(nodes, w.Rows, before, after)
			if got != want {
				t.Fatalf("%d handovers, want %d\nnodes  %v\nbefore %v\nafter  %v", got, want, nodes, before, after)
			}
		}
	})
}

// After each change of a cluster, the plan is balanced and moves only as many replicas as it must.
func TestPlanStaysBalancedThroughAnyHistory(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		nodes := rapid.IntRange(1, 40).Draw(t, "nodes")
		w := newTestMap(shape{
			nodes:      nodes,
			partitions: rapid.IntRange(16*nodes, 2048).Draw(t, "partitions"),
			replicas:   rapid.IntRange(1, 7).Draw(t, "replicas"),
		})
		w.plan()
		w.checkBalance(t)
		for range rapid.IntRange(1, 12).Draw(t, "changes") {
			w.change(t)
			before := w.targets()
			w.plan()
			w.checkBalance(t)
			if got, want := moved(before, w.targets()), movesNeeded(w.eligible(), w.wanted(), before); got != want {
				t.Fatalf("moved %d replicas, want %d", got, want)
			}
		}
	})
}

func TestPlanIsDeterministic(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 8, 40)
		want := partition.Plan(&w.Map)
		w.Peers = rapid.Permutation(w.Peers).Draw(t, "peers")
		for i := range w.Peers {
			w.Peers[i].Name, w.Peers[i].Address, w.Peers[i].Incarnation = fmt.Sprint(i), "localhost:1", 7
		}
		w.Version, w.Cluster = 9, 9
		if got := partition.Plan(&w.Map); !slices.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("peers in another order: got %v, want %v", got, want)
		}
	})
}

func TestPlanDoesNotModifyMap(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 8, 40)
		before := fmt.Sprint(w.Map)
		partition.Plan(&w.Map)
		if after := fmt.Sprint(w.Map); after != before {
			t.Fatalf("map changed\nfrom %s\nto   %s", before, after)
		}
	})
}

func TestPlanIsIdempotent(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 8, 40)
		if rapid.Bool().Draw(t, "with zones") {
			w.drawZones(t, 5)
		}
		w.plan()
		for p, again := range partition.Plan(&w.Map) {
			if &again[0] != &w.Rows[p].Target[0] {
				t.Fatalf("partition %d: got a new target %v beside %v, want the same slice", p, again, w.Rows[p].Target)
			}
		}
	})
}

func TestPlanToleratesMalformedRows(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := drawTestMap(t, 8, 40)
		zones := rapid.Bool().Draw(t, "with zones")
		if zones {
			w.drawZones(t, 5)
		}
		ids := rapid.SliceOfN(rapid.SampledFrom(append(w.eligible(), 0, 1, 2)), 0, 9)
		for p := range w.Rows {
			w.Rows[p].Target = ids.Draw(t, "target")
			w.Rows[p].InSync = ids.Draw(t, "in-sync set")
			w.Rows[p].Primary = partition.NodeID(rapid.Uint64Range(0, 2).Draw(t, "primary"))
		}
		w.plan()
		if zones {
			w.checkZones(t)
		} else {
			w.checkBalance(t)
		}
	})
}

// If single moves are not enough, the plan finds paths of several moves.
func TestPlanFindsAugmentingPaths(t *testing.T) {
	const a, b, c, d, e = 1, 2, 3, 4, 5
	type table = [][]partition.NodeID
	for _, x := range []struct {
		name            string
		nodes, replicas int
		before          table
		moved           int
	}{
		{"the node that lacks a replica is in the row that lacks one", 3, 2, table{{a, b}, {a, b}, {c}}, 2},
		{"every row lacks one", 3, 2, table{{a}, {b}, {c}}, 3},
		{"one node has all", 3, 2, table{{a}, {a}, {a}}, 4},
		{"the rounded-up share must move to another node", 5, 4, table{{b, e}, {e, b, c}, {a, e, c, b}, {}}, 7},
	} {
		t.Run(x.name, func(t *testing.T) {
			w := &testMap{Settings: partition.Settings{Replicas: x.replicas}}
			for _, id := range []partition.NodeID{a, b, c, d, e}[:x.nodes] {
				w.Peers = append(w.Peers, partition.Peer{ID: id})
			}
			for _, target := range x.before {
				w.Rows = append(w.Rows, partition.Row{Target: target})
			}

			w.plan()
			w.checkBalance(t)
			if got := moved(x.before, w.targets()); got != x.moved {
				t.Errorf("%v became %v: moved %d replicas, want %d", x.before, w.targets(), got, x.moved)
			}
		})
	}
}

func TestPlanUsesOnlyEligiblePeers(t *testing.T) {
	const active, down, replaced, leaving = partition.Active, partition.Down, partition.Replaced, partition.Leaving
	for _, x := range []struct {
		name   string
		states []partition.PeerState // of the nodes 1, 2, ...
		want   []partition.NodeID    // target of one partition with three replicas, ascending
	}{
		{"nobody", nil, nil},
		{"a node alone", []partition.PeerState{active}, []partition.NodeID{1}},
		{"fewer nodes than replicas", []partition.PeerState{active, active}, []partition.NodeID{1, 2}},
		{"nodes that are down keep their places", []partition.PeerState{down, active, down}, []partition.NodeID{1, 2, 3}},
		{"a replaced node has none", []partition.PeerState{active, replaced, active}, []partition.NodeID{1, 3}},
		{"a leaving node has none", []partition.PeerState{active, active, leaving}, []partition.NodeID{1, 2}},
		{"all are replaced", []partition.PeerState{replaced, replaced}, []partition.NodeID{1, 2}},
		{"all that stay are replaced", []partition.PeerState{leaving, replaced, replaced}, []partition.NodeID{2, 3}},
		{"all are leaving", []partition.PeerState{leaving, leaving}, nil},
	} {
		t.Run(x.name, func(t *testing.T) {
			m := &partition.Map{Settings: partition.Settings{Partitions: 1, Replicas: 3}, Rows: make([]partition.Row, 1)}
			for i, s := range x.states {
				m.Peers = append(m.Peers, partition.Peer{ID: partition.NodeID(i + 1), State: s})
			}

			got := partition.Plan(m)
			if len(got) != 1 || !slices.Equal(slices.Sorted(slices.Values(got[0])), x.want) {
				t.Errorf("states %v: got %v, want one target of %v", x.states, got, x.want)
			}
		})
	}
}

// The example in the documentation of Plan.
func ExamplePlan() {
	const a, b, c, d = 0xa, 0xb, 0xc, 0xd
	m := &partition.Map{
		Settings: partition.Settings{Partitions: 4, Replicas: 2},
		Peers:    []partition.Peer{{ID: a}, {ID: b}, {ID: c}, {ID: d}},
		Rows: []partition.Row{
			{Primary: a, InSync: []partition.NodeID{a, b}, Target: []partition.NodeID{a, b}},
			{Primary: b, InSync: []partition.NodeID{b, c}, Target: []partition.NodeID{b, c}},
			{Primary: c, InSync: []partition.NodeID{a, c}, Target: []partition.NodeID{c, a}},
			{Primary: a, InSync: []partition.NodeID{a, b}, Target: []partition.NodeID{a, b}},
		},
	}
	for _, target := range partition.Plan(m) {
		fmt.Printf("%x%x ", uint64(target[0]), uint64(target[1]))
	}
	// Output: da bc cd ab
}

func BenchmarkPlan1000x65536(b *testing.B) {
	w := shape{nodes: 1000, partitions: 65536, replicas: 3}.settled()
	w.join()
	for b.Loop() {
		partition.Plan(&w.Map)
	}
}

var sizes = []shape{
	{1, 1, 1}, {1, 1024, 3}, {2, 1024, 3}, {3, 1024, 3}, {4, 1024, 3}, {5, 1024, 3}, {9, 1024, 3}, {10, 1024, 1},
	{10, 1024, 2}, {8, 1024, 7}, {30, 1000, 3}, {100, 4096, 5},
}

func TestPlanMovesReplicasOnlyToJoiningNode(t *testing.T) {
	for _, size := range sizes {
		t.Run(size.String(), func(t *testing.T) {
			w := size.settled()
			before := w.targets()

			joiner := w.join()
			w.plan()
			w.checkBalance(t)

			replicas, primaries := 0, 0
			for p, target := range w.targets() {
				for _, id := range target {
					if id != joiner && !slices.Contains(before[p], id) {
						t.Fatalf("partition %d: %v became %v, want no new node but %v", p, before[p], target, joiner)
					}
				}
				if slices.Contains(target, joiner) {
					replicas++
				}
				if target[0] != before[p][0] {
					primaries++
				}
			}

			if want := w.wanted() * len(w.Rows) / len(w.Peers); replicas != want {
				t.Errorf("joiner got %d replicas, want its share, %d", replicas, want)
			}
			// A node that shares no partition with the joiner gives it a role through a third node, which is
			// one more change.
			if want := len(w.Rows) / len(w.Peers); primaries < want || primaries > want+len(w.Peers)/10 {
				t.Errorf("%d preferred primaries changed, want about the joiner's share, %d", primaries, want)
			}
		})
	}
}

func TestPlanMovesOnlyTheLeaversReplicas(t *testing.T) {
	for _, size := range sizes {
		if size.nodes == 1 {
			continue
		}
		t.Run(size.String(), func(t *testing.T) {
			w := size.settled()
			before := w.targets()
			leaver := w.Peers[size.nodes/2].ID
			w.set(leaver, partition.Leaving)
			w.plan()
			w.checkBalance(t)
			for p, target := range w.targets() {
				for _, id := range before[p] {
					if id != leaver && !slices.Contains(target, id) {
						t.Fatalf("partition %d: %v became %v, want no loss but of %v", p, before[p], target, leaver)
					}
				}
			}
		})
	}
}

// Followers take over the primaries of a leaving node, not nodes that must fetch the data first. With many nodes,
// balance may need an exception, because a node can follow fewer of these partitions than it must lead.
func TestPlanPromotesInSyncFollowers(t *testing.T) {
	for _, size := range []shape{{4, 1024, 3}, {5, 1024, 3}, {9, 1024, 3}, {30, 4096, 3}} {
		t.Run(size.String(), func(t *testing.T) {
			w := size.settled()
			w.set(w.Peers[1].ID, partition.Leaving)
			w.plan()
			fetching := 0
			for _, row := range w.Rows {
				if !slices.Contains(row.InSync, row.Target[0]) {
					fetching++
				}
			}
			if limit := size.partitions / size.nodes / 50; fetching > limit {
				t.Errorf("%d preferred primaries have to fetch their replica, want at most %d", fetching, limit)
			}
		})
	}
}

// If a joiner gives up before anything has moved, the old plan comes back.
func TestPlanRestoresPlacementWhenJoinIsAborted(t *testing.T) {
	w := shape{nodes: 10, partitions: 1024, replicas: 3}.settled()
	before := w.targets()
	joiner := w.join()
	w.plan()
	w.set(joiner, partition.Leaving)
	w.plan()
	w.checkBalance(t)
	for p, target := range w.targets() {
		if target[0] != before[p][0] || !slices.Equal(sorted(target), sorted(before[p])) {
			t.Errorf("partition %d: %v became %v, want the same replicas and primary", p, before[p], target)
		}
	}
}

// A node that returns gets its replicas back if they are still in sync.
func TestPlanGivesReturningNodeItsReplicasBack(t *testing.T) {
	w := shape{nodes: 10, partitions: 1024, replicas: 3}.settled()
	node := w.Peers[4].ID
	w.set(node, partition.Replaced)
	w.plan()
	w.set(node, partition.Active)
	w.plan()
	w.checkBalance(t)
	for p, row := range w.Rows {
		if slices.Contains(row.Target, node) && !slices.Contains(row.InSync, node) {
			t.Errorf("partition %d: replicas are on %v, got target %v, want %v where it is", p, row.InSync, row.Target, node)
		}
	}
}

// A joiner takes replicas from nodes that have not fetched them yet. So after a leave and a join, little more
// than the joiner's share is fetched.
func TestPlanRedirectsPendingMovesToJoiningNode(t *testing.T) {
	w := shape{nodes: 10, partitions: 1024, replicas: 3}.settled()
	w.set(w.Peers[3].ID, partition.Leaving)
	w.plan()
	w.join()
	w.plan()
	w.checkBalance(t)
	fetched := 0
	for _, row := range w.Rows {
		for _, id := range row.Target {
			if !slices.Contains(row.InSync, id) {
				fetched++
			}
		}
	}
	if share := 3 * 1024 / 10; fetched < share || fetched > share*5/4 {
		t.Errorf("got %d replicas to fetch, want the joiner's %d and at most a quarter more", fetched, share)
	}
}

// If the preferred primary leaves after a takeover, the node that serves the partition keeps the role.
func TestPlanKeepsCurrentPrimary(t *testing.T) {
	w := shape{nodes: 5, partitions: 1024, replicas: 3}.settled()
	leaver := w.Peers[2].ID
	want := map[int]partition.NodeID{}
	for p := range w.Rows {
		if row := &w.Rows[p]; row.Primary == leaver && p%8 == 0 {
			row.Primary = row.Target[2]
			want[p] = row.Primary
		}
	}
	w.set(leaver, partition.Leaving)
	w.plan()
	w.checkBalance(t)
	for p, primary := range want {
		if got := w.Rows[p].Target; got[0] != primary {
			t.Errorf("partition %d: got target %v, want %v first, which serves it", p, got, primary)
		}
	}
	if len(want) == 0 {
		t.Fatal("the leaver was primary of nothing: the test shows nothing")
	}
}

// Many nodes take over the load of a lost node, because each node shares partitions with nearly all others.
// This is also true for nodes that joined at the same time or later.
func TestEveryPairOfNodesSharesSimilarNumberOfPartitions(t *testing.T) {
	check := func(t *testing.T, w *testMap) {
		t.Helper()
		shared := map[[2]partition.NodeID]int{}
		for _, target := range w.targets() {
			for _, a := range target {
				for _, b := range target {
					shared[[2]partition.NodeID{a, b}]++
				}
			}
		}

		nodes := len(w.Peers)
		mean := float64(len(w.Rows)*3*2) / float64(nodes*(nodes-1))
		for _, a := range w.Peers {
			for _, b := range w.Peers {
				if n := float64(shared[[2]partition.NodeID{a.ID, b.ID}]); a.ID != b.ID && (n < mean/3 || n > mean*3) {
					t.Errorf("%v and %v share %.0f partitions, want about %.0f", a.ID, b.ID, n, mean)
				}
			}
		}
	}

	w := newTestMap(shape{nodes: 12, partitions: 8192, replicas: 3})
	w.plan()
	w.settle(every)
	t.Run("first plan", func(t *testing.T) { check(t, w) })

	for range 12 {
		w.join()
		w.plan()
	}
	t.Run("twelve joins", func(t *testing.T) { check(t, w) })

	for i := range 6 {
		w.set(w.Peers[i*3].ID, partition.Leaving)
	}
	w.plan()
	w.Peers = slices.DeleteFunc(w.Peers, func(p partition.Peer) bool { return p.State == partition.Leaving })
	t.Run("six leave at once", func(t *testing.T) { check(t, w) })
}

// The largest partition maps go through many concurrent joins, leaves and returns.
func TestPlanBalancesLargestMapsWithFewestMoves(t *testing.T) {
	for _, replicas := range []int{2, 3} {
		t.Run(fmt.Sprintf("%d replicas", replicas), func(t *testing.T) {
			w := newTestMap(shape{nodes: 1000, partitions: soak.Size(8192, 65536), replicas: replicas})
			step := func(name string, change func()) {
				change()
				before := w.targets()
				w.plan()
				w.checkBalance(t)
				if got, want := moved(before, w.targets()), movesNeeded(w.eligible(), w.wanted(), before); got != want {
					t.Errorf("%s: moved %d replicas, want %d", name, got, want)
				}
			}

			step("the first plan", func() {})
			step("100 nodes are replaced", func() {
				w.settle(every)
				for i := range 100 {
					w.set(w.Peers[i*7].ID, partition.Replaced)
				}
			})

			step("half of the moves later, 60 of them return", func() {
				w.settle(func(p int) bool { return p%2 == 0 })
				for i := range 60 {
					w.set(w.Peers[i*7].ID, partition.Active)
				}
			})

			step("50 join and 70 leave", func() {
				for i := range 70 {
					w.set(w.Peers[i*11].ID, partition.Leaving)
				}
				for range 50 {
					w.join()
				}
			})
		})
	}
}

// Nodes of different releases must compute the same plan from the same map, or their maps diverge for ever. If this
// test fails, Plan has changed: keep the old algorithm too, and let the Raft log say from which entry on the new one
// applies.
func TestPlanNeverChanges(t *testing.T) {
	w := newTestMap(shape{nodes: 7, partitions: 512, replicas: 3})
	for _, step := range []struct {
		name   string
		change func()
		want   uint64
	}{
		{"first plan", func() {}, 0xe6213ea9ecaaf440},
		{"a join", func() { w.settle(every); w.join() }, 0xc1645233525d8789},
		{"three joins on the way", func() { w.join(); w.join(); w.join() }, 0x47999ed7c3291b9},
		{"two leave half way", func() {
			w.settle(func(p int) bool { return p%2 == 0 })
			w.set(w.Peers[1].ID, partition.Leaving)
			w.set(w.Peers[5].ID, partition.Leaving)
		}, 0xe96b5872d7fffbbc},
		{"one is replaced after a takeover", func() {
			for p := range w.Rows {
				w.Rows[p].Primary = w.Rows[p].InSync[p%3]
			}
			w.set(w.Peers[3].ID, partition.Replaced)
		}, 0xfcbfe7b85f2fc000},
		{"it returns", func() { w.set(w.Peers[3].ID, partition.Active) }, 0xd2b90b2a1cced893},
		{"all but four leave", func() {
			for i := range len(w.Peers) - 4 {
				w.set(w.Peers[i].ID, partition.Leaving)
			}
		}, 0x960c4eec412be2e2},
	} {
		step.change()
		w.plan()

		if got := sum(w.targets()); got != step.want {
			t.Errorf("%s: got targets with sum %#x, want %#x", step.name, got, step.want)
		}
	}
}

// sum hashes the length and IDs of each target.
func sum(targets [][]partition.NodeID) uint64 {
	var bytes []byte
	for _, target := range targets {
		bytes = binary.LittleEndian.AppendUint64(bytes, uint64(len(target)))
		for id := range slices.Values(target) {
			bytes = binary.LittleEndian.AppendUint64(bytes, uint64(id))
		}
	}
	return xxhash.Sum64(bytes)
}
