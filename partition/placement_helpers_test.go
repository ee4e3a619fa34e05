package partition_test

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"pgregory.net/rapid"

	"pipelinedht/partition"
)

// failer is what *testing.T and *rapid.T have in common here.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// testMap is a partition map that tests change and replan.
type testMap struct {
	partition.Map
	lastID uint64
}

// shape is the size of a cluster.
type shape struct{ nodes, partitions, replicas int }

func newTestMap(s shape) *testMap {
	w := &testMap{Map: partition.Map{
		Settings: partition.Settings{Partitions: s.partitions, Replicas: s.replicas, Hash: "xxhash64"},
		Rows:     make([]partition.Row, s.partitions),
	}}
	for range s.nodes {
		w.join()
	}
	return w
}

// join adds a peer whose id falls anywhere among the others.
func (w *testMap) join() partition.NodeID {
	w.lastID++
	id := partition.NodeID(w.lastID * 0xd1342543de82ef95)
	at, _ := slices.BinarySearchFunc(w.Peers, id, func(p partition.Peer, id partition.NodeID) int {
		return cmp.Compare(p.ID, id)
	})
	w.Peers = slices.Insert(w.Peers, at, partition.Peer{ID: id})
	return id
}

func (w *testMap) set(id partition.NodeID, s partition.PeerState) {
	for i := range w.Peers {
		if w.Peers[i].ID == id {
			w.Peers[i].State = s
		}
	}
}

// plan replaces the targets by those of a new plan.
func (w *testMap) plan() {
	for p, target := range partition.Plan(&w.Map) {
		w.Rows[p].Target = target
	}
}

// settle brings the partitions that f picks to their targets.
func (w *testMap) settle(f func(p int) bool) {
	for p := range w.Rows {
		if row := &w.Rows[p]; f(p) && len(row.Target) > 0 {
			row.InSync = slices.Sorted(slices.Values(row.Target))
			row.Primary = row.Target[0]
		}
	}
}

func every(int) bool { return true }

// targets returns a copy of the list of targets.
func (w *testMap) targets() [][]partition.NodeID {
	targets := make([][]partition.NodeID, len(w.Rows))
	for p := range w.Rows {
		targets[p] = w.Rows[p].Target
	}
	return targets
}

// eligible returns the nodes that a plan uses, as the comment of Plan says.
func (w *testMap) eligible() []partition.NodeID {
	in := func(states ...partition.PeerState) (ids []partition.NodeID) {
		for _, p := range w.Peers {
			if slices.Contains(states, p.State) {
				ids = append(ids, p.ID)
			}
		}
		return ids
	}
	if ids := in(partition.Active, partition.Down); len(ids) > 0 {
		return ids
	}
	return in(partition.Replaced)
}

func (w *testMap) wanted() int { return min(w.Settings.Replicas, len(w.eligible())) }

// checkBalance fails unless each target is complete and has distinct eligible nodes, and both replicas and primaries
// are balanced.
func (w *testMap) checkBalance(t failer) {
	t.Helper()
	nodes, wanted := w.eligible(), w.wanted()
	replicas, primaries := map[partition.NodeID]int{}, map[partition.NodeID]int{}
	for p, target := range w.targets() {
		if len(target) != wanted {
			t.Fatalf("partition %d: got target %v, want %d replicas", p, target, wanted)
		}
		for i, id := range target {
			replicas[id]++
			if slices.Contains(target[:i], id) {
				t.Fatalf("partition %d: got target %v, want different nodes", p, target)
			}
		}
		primaries[target[0]]++
	}

	for _, count := range []struct {
		of    string
		by    map[partition.NodeID]int
		total int
	}{{"replicas", replicas, len(w.Rows) * wanted}, {"primaries", primaries, len(w.Rows)}} {
		sum, floor := 0, count.total/len(nodes)
		for _, id := range nodes {
			n := count.by[id]
			if n < floor || n > floor+1 || n > floor && count.total%len(nodes) == 0 {
				t.Fatalf("node %v: got %d %s, want the floor or ceiling of %d/%d", id, n, count.of, count.total, len(nodes))
			}
			sum += n
		}
		if sum != count.total {
			t.Fatalf("eligible nodes have %d %s, want %d: others have the rest", sum, count.of, count.total)
		}
	}
}

// moved counts the replicas in targets that are not in before.
func moved(before, targets [][]partition.NodeID) int {
	n := 0
	for p := range targets {
		for _, id := range targets[p] {
			if !slices.Contains(before[p], id) {
				n++
			}
		}
	}
	return n
}

// change makes one change to the peers that can happen in a cluster. Some replicas may move in the meantime.
func (w *testMap) change(t *rapid.T) {
	pick := func(label string) partition.NodeID {
		return w.Peers[rapid.IntRange(0, len(w.Peers)-1).Draw(t, label)].ID
	}
	switch rapid.SampledFrom([]string{"join", "leave", "drop", "down", "replace", "return", "settle"}).Draw(t, "change") {
	case "join":
		w.join()
	case "leave":
		if len(w.eligible()) > 1 {
			w.set(pick("leaver"), partition.Leaving)
		}
	case "drop":
		w.Peers = slices.DeleteFunc(w.Peers, func(p partition.Peer) bool { return p.State == partition.Leaving })
	case "down":
		w.set(pick("down"), partition.Down)
	case "replace":
		w.set(pick("replaced"), partition.Replaced)
	case "return":
		w.set(pick("back"), partition.Active)
	case "settle":
		part := rapid.IntRange(1, 4).Draw(t, "one of so many")
		w.settle(func(p int) bool { return p%part == 0 })
	}
	if len(w.eligible()) == 0 {
		w.join()
	}
}

// drawTestMap draws a small map with random targets and in-sync sets, in some of them skewed towards the first nodes.
// Sizes are sampled, because rapid draws mostly low numbers from a range.
func drawTestMap(t *rapid.T, maxNodes, maxPartitions int) *testMap {
	upTo := func(n int, label string) int {
		return rapid.SampledFrom(slices.Collect(count(n))).Draw(t, label)
	}

	w := newTestMap(shape{
		nodes:      upTo(maxNodes, "nodes"),
		partitions: upTo(maxPartitions, "partitions"),
		replicas:   upTo(4, "replicas"),
	})
	for i := 1; i < len(w.Peers); i++ { // the first one stays eligible
		w.Peers[i].State = rapid.SampledFrom([]partition.PeerState{partition.Active, partition.Active, partition.Active,
			partition.Down, partition.Replaced, partition.Leaving}).Draw(t, "state")
	}

	skew := upTo(3, "skew")
	set := func(label string) []partition.NodeID {
		var ids []partition.NodeID
		for range upTo(w.wanted()+1, label) - 1 {
			i := upTo(len(w.Peers), "node")
			for range skew - 1 {
				i = min(i, upTo(len(w.Peers), "node"))
			}
			if id := w.Peers[i-1].ID; !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
		return ids
	}

	for p := range w.Rows {
		row := &w.Rows[p]
		row.Target = set("replicas wanted")
		row.InSync = sorted(set("replicas in sync"))
		if len(row.InSync) > 0 {
			row.Primary = row.InSync[0]
		}
	}
	return w
}

// count yields 1 to n.
func count(n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := 1; i <= n && yield(i); i++ {
		}
	}
}

func (s shape) String() string {
	return fmt.Sprintf("%d nodes, %d partitions, %d replicas", s.nodes, s.partitions, s.replicas)
}

func (s shape) settled() *testMap {
	w := newTestMap(s)
	w.plan()
	w.settle(every)
	return w
}

func sorted(ids []partition.NodeID) []partition.NodeID { return slices.Sorted(slices.Values(ids)) }
