package replica

import (
	"testing"

	"pipelinedht/partition"
)

// resetMap returns the map after m in which the partition was reset at ring version v, with an empty replica on at.
func resetMap(m *partition.Map, v partition.RingVersion, at partition.NodeID) *partition.Map {
	next := *m
	next.Version = v
	row := m.Rows[0]
	row.Epoch, row.Term, row.ResetAt = partition.Epoch(v), partition.Term(v), v
	row.Primary, row.InSync, row.Target = at, []partition.NodeID{at}, []partition.NodeID{at}
	next.Rows = []partition.Row{row}
	return &next
}

// oldPosition returns the position of a replica that was written to in term 5.
func oldPosition() partition.Position {
	return partition.Position{
		Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Commit: 50,
		Terms: []partition.TermStart{{Term: 5, First: 1}},
	}
}

// expectEmptied checks that the node deletes its replica, and then serves an empty one.
func expectEmptied(t *testing.T, n *Node, v partition.Term) {
	t.Helper()
	writes := n.Writes(0)
	if len(writes) != 1 || !writes[0].Drop {
		t.Fatalf("writes: %+v, want a Drop", writes)
	}
	n.Tick(start)
	if err := n.CheckRead(0, v, []byte("k"), start); err == nil {
		t.Fatal("a read may be served before the deletion is stored")
	}
	n.Stored(writes, start)
	if err := n.CheckRead(0, v, []byte("k"), start); err != nil {
		t.Fatalf("after it: %v", err)
	}
	if c := n.replicas[0]; c.log.Last != (partition.EntryID{}) || c.log.Missing != nil {
		t.Fatalf("served from %+v, incomplete %+v, want an empty replica", c.log.Last, c.log.Missing)
	}
}

func TestPartitionResetDeletesReplica(t *testing.T) {
	incomplete := oldPosition()
	incomplete.Missing = &partition.Missing{Everything: true}
	for name, had := range map[string]partition.Position{"a complete one": oldPosition(), "an incomplete one": incomplete} {
		t.Run(name, func(t *testing.T) {
			n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
			m := onePartition(1, 2)
			n.SetMap(m, start)
			if writes := n.Writes(0); len(writes) > 0 {
				t.Fatalf("writes before: %+v", writes)
			}
			n.SetMap(resetMap(m, 20, 2), start)
			expectEmptied(t, n, 20)
		})
	}
}

func TestPartitionResetDeletesReplicaThatWasOffline(t *testing.T) {
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: oldPosition()}, start)
	n.SetMap(resetMap(onePartition(1, 2), 20, 2), start)
	expectEmptied(t, n, 20)
}

func TestPartitionResetKeepsNewerReplica(t *testing.T) {
	since := partition.Position{
		Last: partition.EntryID{Term: 20, Seq: 3}, LogStart: 1, Terms: []partition.TermStart{{Term: 20, First: 1}},
	}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: since}, start)
	n.SetMap(resetMap(onePartition(1, 2), 20, 2), start)
	if writes := n.Writes(0); len(writes) > 0 {
		t.Fatalf("writes: %+v", writes)
	}
	loadNoIntents(n)
	if err := n.CheckRead(0, 20, []byte("k"), start); err != nil {
		t.Fatal(err)
	}
}

func TestPartitionResetDeletesDetachedReplica(t *testing.T) {
	n := New(DefaultConfig(3, 1), map[partition.ID]partition.Position{0: oldPosition()}, start)
	m := onePartition(1, 2)
	m.Peers = append(m.Peers, partition.Peer{ID: 3, Incarnation: 1, UpAt: 9})
	n.SetMap(m, start)
	n.SetMap(resetMap(m, 20, 2), start)
	if writes := n.Writes(0); len(writes) != 1 || !writes[0].Drop || n.replicas[0] != nil {
		t.Fatalf("writes: %+v, want a Drop", writes)
	}
}
