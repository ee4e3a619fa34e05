package fsm

import (
	"testing"

	"pipelinedht/partition"
)

func TestOnlyAFullNodeDiscardsStaleReplicas(t *testing.T) {
	l := settled(t, 12, 3)
	for i, row := range l.Map.Table { // node 3 falls out of all in-sync sets
		by := row.Primary
		if by == 3 {
			by = 1
		}
		l.must(by, &changeCopies{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: by, InSync: ids{1, 2}}}})
	}
	expect := func(what string, want int) {
		t.Helper()
		kept := 0
		for _, row := range l.Map.Table {
			if row.HasData(3) != row.HasCopy(3) {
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
	l.must(3, &LimitReplicas{Limit: 9})
	expect("above its limit", 12)
	l.must(3, &LimitReplicas{Limit: 9, Discard: true})
	expect("full", 9)
	l.must(1, &peerState{2, 1, peerDown})
	l.must(3, &LimitReplicas{Limit: 0, Discard: true})
	expect("while only one in-sync replica is up", 9)
}
