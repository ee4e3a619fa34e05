package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
)

// faultFreeCluster returns a simulated cluster without faults or zones.
func faultFreeCluster(seed uint64) *simulation {
	w := newSimulation(seed)
	w.faulty, w.faultsOff, w.chunkTime = faults{}, true, 0
	for i := range w.nodes {
		w.raft.latest().Peers[i].Zone = ""
	}
	return w
}

// waitUntil runs the simulation until done returns true. It fails the test after a simulated minute.
func (w *simulation) waitUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := w.now + time.Minute; !done(); {
		if err := w.runUntil(w.now + 10*time.Millisecond); err != nil {
			t.Fatal(err)
		}
		if w.now > end {
			w.describe(t.Logf)
			t.Fatalf("not %s within a minute", what)
		}
	}
}

// settled reports whether all nodes have the latest map, and every partition is settled and served.
func (w *simulation) settled() bool {
	m := w.raft.latest()
	for _, n := range w.nodes {
		if n.core == nil || n.core.m == nil || n.core.m.Version != m.Version || !n.core.up {
			return false
		}
	}
	for i := range m.Rows {
		if c := w.node(m.Rows[i].Primary).core.replica(partition.ID(i)); !m.Rows[i].Settled() || c.primary == nil || c.primary.phase != serving {
			return false
		}
	}
	return true
}

// rolesOf returns how many partitions a node leads, and how many in-sync sets it is in.
func rolesOf(w *simulation, id partition.NodeID) (leads, inSync int) {
	for _, row := range w.raft.latest().Rows {
		if row.Primary == id {
			leads++
		}
		if slices.Contains(row.InSync, id) {
			inSync++
		}
	}
	return leads, inSync
}

// withSpareReplicas returns a settled cluster in which each partition still accepts writes after losing one replica.
func withSpareReplicas(t *testing.T, seed uint64) *simulation {
	w := faultFreeCluster(seed)
	for i := range w.raft.latest().Rows {
		w.raft.latest().Rows[i].MinInSync = simReplicas - 1
	}
	w.waitUntil(t, "settled", w.settled)
	return w
}

func (w *simulation) runFor(t *testing.T, d time.Duration) {
	t.Helper()
	if err := w.runUntil(w.now + d); err != nil {
		t.Fatal(err)
	}
}
