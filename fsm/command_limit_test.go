package fsm

import (
	"testing"

	"pipelinedht/partition"
)

// dropNode3 takes the last of three nodes out of all in-sync sets.
func (l *testLog) dropNode3() {
	for i, row := range l.Map.Rows {
		by := row.Primary
		if by == 3 {
			by = 1
		}
		l.mustPropose(by, &changeReplicas{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: by, InSync: ids{1, 2}}}})
	}
}

func TestReplicaLimitDiscardsStaleReplicasOnlyOnFullNode(t *testing.T) {
	l := newSettledLog(t, shape{partitions: 12, nodes: 3})
	l.dropNode3()
	expect := func(what string, want int) {
		t.Helper()
		kept := 0
		for _, row := range l.Map.Rows {
			if row.HasData(3) != row.HasReplica(3) {
				t.Fatalf("%s: %+v", what, row)
			}
			if row.HasData(3) {
				kept++
			}
		}
		if kept != want {
			t.Errorf("%s: node 3 keeps %d replicas, want %d", what, kept, want)
		}
	}
	l.mustPropose(3, &LimitReplicas{Limit: 9})
	expect("above its limit", 12)
	l.mustPropose(3, &LimitReplicas{Limit: 9, Discard: true})
	expect("full", 9)
	l.mustPropose(1, &peerState{2, 1, peerDown})
	l.mustPropose(3, &LimitReplicas{Limit: 0, Discard: true})
	expect("while only one in-sync replica is up", 9)
}

// The last node of a rolling upgrade leaves its in-sync sets before the map records former replicas.
func TestLastUpgradedNodeKeepsItsReplicasDespiteReplicaLimit(t *testing.T) {
	l := newSettledLog(t, shape{partitions: 12, nodes: 3})
	l.Map.Level, l.Map.Peers[2].Level = partition.ZoneLevel, partition.ZoneLevel
	l.dropNode3()
	l.number[3]++
	if got := l.apply(header{3, 2, l.number[3]}, &peerUp{Address: "h3:1", Level: partition.CapacityLevel}); got != 0 {
		t.Fatal(got)
	}
	l.mustPropose(3, &LimitReplicas{Limit: 0})
	for i, row := range l.Map.Rows {
		if !row.HasData(3) || !row.HasReplica(3) {
			t.Fatalf("partition %d is %+v, want node 3 to keep its replica", i, row)
		}
	}
}

func TestReplicaLimitKeepsLastReplicaInSecondZone(t *testing.T) {
	l := newSettledLog(t, shape{partitions: 12, nodes: 3})
	for i, zone := range []string{"a", "a", "b"} {
		l.Map.Peers[i].Zone = zone
	}
	l.dropNode3()
	l.mustPropose(3, &LimitReplicas{Limit: 0, Discard: true})
	if row := l.Map.Rows[0]; !row.HasData(3) {
		t.Errorf("with two in-sync replicas in zone a: %+v", row)
	}
	l.Map.Peers[1].Zone = "c"
	l.mustPropose(3, &LimitReplicas{Limit: 0, Discard: true})
	if row := l.Map.Rows[0]; row.HasData(3) {
		t.Errorf("with in-sync replicas in two zones: %+v", row)
	}
}
