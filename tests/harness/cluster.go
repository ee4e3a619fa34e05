package harness

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// settleTimeout is how long a cluster may take to settle after a change: about ten times what these tests need.
const settleTimeout = 60 * time.Second

// StartAll starts standalone nodes named peer1, peer2 and so on.
func StartAll(t T, count int, args ...string) []*Node {
	t.Helper()
	return startAll(t, count, Spec{Args: args})
}

// Cluster starts count in-memory nodes named peer1, peer2 and so on, and joins them into one cluster.
func Cluster(t T, count int, args ...string) []*Node {
	t.Helper()
	return ClusterOf(t, count, Spec{Args: args})
}

// DurableCluster starts a cluster of count nodes that have data directories.
func DurableCluster(t T, count int, args ...string) []*Node {
	t.Helper()
	return ClusterOf(t, count, Spec{Durable: true, Args: args})
}

// ClusterOf starts a cluster of count nodes configured by spec. It ignores spec.Name. A node becomes a Raft voter a moment
// after its join, so ClusterOf also waits for that. Otherwise a test that kills a node early could lose the quorum.
func ClusterOf(t T, count int, spec Spec) []*Node {
	t.Helper()
	nodes := JoinAll(t, startAll(t, count, spec))
	if count >= 3 {
		want := min(5, count-(count+1)%2) // the number of voters is odd
		awaitVoters(t, nodes, fmt.Sprint(want, " nodes are voters"), func(voters []string) bool { return len(voters) >= want })
	}
	return nodes
}

// awaitVoters waits until isComplete accepts the Raft voters that each node knows.
func awaitVoters(t T, nodes []*Node, goal string, isComplete func(voters []string) bool) {
	t.Helper()
	Await(t, time.Minute, goal, func() error {
		for _, n := range nodes {
			var raft struct{ Voters []string }
			if err := n.JSON("/dht/raft", &raft); err != nil {
				return err
			}
			if !isComplete(raft.Voters) {
				return fmt.Errorf("%s knows the voters %v", n.Name, raft.Voters)
			}
		}
		return nil
	})
}

func startAll(t T, count int, spec Spec) []*Node {
	t.Helper()
	nodes := make([]*Node, count)
	for i := range nodes {
		spec.Name = fmt.Sprintf("peer%d", i+1)
		nodes[i] = StartSpec(t, spec)
	}
	return nodes
}

// JoinAll joins all nodes to the first, one after another, and returns them.
func JoinAll(t T, nodes []*Node) []*Node {
	t.Helper()
	for i, n := range nodes[1:] {
		if err := n.Join(nodes[0].Contact()); err != nil {
			t.Fatalf("%s joins %d nodes: %v", n.Name, i+1, err)
		}
	}
	return nodes
}

// AwaitSettled waits until the nodes agree on a partition map that lists exactly them and has no pending moves. It
// returns that map.
func AwaitSettled(t T, nodes []*Node) *Ring {
	t.Helper()
	var ring *Ring
	err := PollEvery(50*time.Millisecond, settleTimeout, func() (err error) {
		ring, err = Settled(nodes) // expensive: a map of 1024 partitions takes some milliseconds
		return err
	})
	if err != nil {
		t.Fatalf("wait until all nodes show one settled map: %v", err)
	}
	return ring
}

// Settled returns the partition map if all nodes agree on it, it lists exactly these nodes, and it is settled (see
// Ring.Unsettled). Otherwise the error says what is missing.
func Settled(nodes []*Node) (*Ring, error) {
	var first *Ring
	for _, n := range nodes {
		ring, err := n.Ring()
		if err != nil {
			return nil, err
		}

		if first == nil {
			first = ring
			if first.Unsettled() != nil { // don't load the other nodes with needless requests
				return nil, first.Unsettled()
			}
		}
		if ring.Version != first.Version || ring.Cluster != first.Cluster {
			return nil, fmt.Errorf("%s is at ring version %d of cluster %s, %s at %d of %s",
				n.Name, ring.Version, ring.Cluster, nodes[0].Name, first.Version, first.Cluster)
		}
	}

	var got []string
	for _, p := range first.Peers {
		got = append(got, p.Name)
	}
	slices.Sort(got)
	if want := Names(nodes); !slices.Equal(got, want) {
		return nil, fmt.Errorf("peers in the map: got %v, want %v", got, want)
	}
	return first, nil
}

// Leader returns the Raft leader.
func Leader(nodes []*Node) (*Node, error) {
	var states []string
	for _, n := range nodes {
		status, err := n.Raft()
		if err == nil && status.State == "leader" {
			return n, nil
		}
		states = append(states, fmt.Sprintf("%s: %s %v", n.Name, status.State, err))
	}
	return nil, fmt.Errorf("no Raft leader: %s", strings.Join(states, ", "))
}

// Names returns the nodes' names, sorted.
func Names(nodes []*Node) []string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

// CheckPeers fails the test unless every node lists all of them, itself first and the others sorted.
func CheckPeers(t T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		want := slices.DeleteFunc(Names(nodes), func(name string) bool { return name == n.Name })
		want = append([]string{n.Name}, want...)
		got, err := n.Peers()
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("peers of %s: got %q, %v, want %q", n.Name, got, err, want)
		}
	}
}

// Without returns a new slice of the nodes that are not excluded.
func Without(nodes []*Node, excluded ...*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return slices.Contains(excluded, n) })
}

// CheckCluster fails the test unless the nodes are one settled cluster with these pairs.
func CheckCluster(t T, pairs Pairs, nodes ...*Node) *Ring {
	t.Helper()
	ring := AwaitSettled(t, nodes)
	CheckPeers(t, nodes...)
	Verify(t, pairs, nodes...)
	return ring
}

// PrimaryOf returns the index of the node that is the primary of a key.
func PrimaryOf(t T, key string, nodes []*Node) int {
	t.Helper()
	place, err := nodes[0].Placement(key)
	Must(t, err)
	return slices.IndexFunc(nodes, func(n *Node) bool { return n.Name == place.Primary.Name })
}

// Addresses returns each node's host:port for clients.
func Addresses(nodes []*Node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.Address())
	}
	return all
}

// AwaitAllVoters waits until the cluster has settled and every node lists all nodes as Raft voters. Only then
// does the cluster survive the loss of any one.
func AwaitAllVoters(t T, nodes []*Node) {
	t.Helper()
	ring := AwaitSettled(t, nodes)
	awaitVoters(t, nodes, "all nodes are voters", func(voters []string) bool {
		for id := range ring.Names() {
			if len(voters) != len(nodes) || !strings.Contains(fmt.Sprint(voters), id) {
				return false
			}
		}
		return true
	})
}
