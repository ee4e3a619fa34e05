package partition_test

import (
	"maps"
	"testing"

	"pipelinedht/partition"
)

func TestMapReportsPartitionsThatDependOnOneZone(t *testing.T) {
	ids := func(ids ...partition.NodeID) []partition.NodeID { return ids }
	m := partition.Map{
		Peers: []partition.Peer{{ID: 1, Zone: "a"}, {ID: 2, Zone: "a"}, {ID: 3, Zone: "b"}, {ID: 4, Zone: "c", State: partition.Down}},
		Rows: []partition.Row{
			{InSync: ids(1, 2), Target: ids(1, 2)},
			{InSync: ids(1, 3), Target: ids(1, 3)},
			{InSync: ids(3, 4), Target: ids(3, 4)}, // 4 cannot serve it
			{InSync: ids(4), Target: ids(4)},       // is unserved already
		},
	}
	if got, want := m.UnservedWithout(), map[string]int{"a": 1, "b": 1}; !maps.Equal(got, want) {
		t.Errorf("got %v partitions that need a zone, want %v", got, want)
	}
	if got := m.LackingZones(); got != 1 {
		t.Errorf("got %d partitions that lack a zone, want 1", got)
	}
	m.Peers[3].Zone = ""
	if got, lacking := m.UnservedWithout(), m.LackingZones(); len(got) > 0 || lacking > 0 {
		t.Errorf("a peer has no zone: got %v partitions that need a zone and %d that lack one, want none", got, lacking)
	}
}
