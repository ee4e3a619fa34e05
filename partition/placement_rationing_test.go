package partition_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

func TestPlanRespectsReplicaLimits(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		w := newTestMap(shape{
			nodes:      rapid.IntRange(2, 8).Draw(t, "nodes"),
			partitions: rapid.IntRange(1, 100).Draw(t, "partitions"),
			replicas:   rapid.IntRange(1, 4).Draw(t, "replicas"),
		})
		w.plan()
		w.settle(every)
		for range 5 {
			w.change(t)
			w.drawZones(t, 3)
			w.drawLimits(t)
			w.plan()
			w.checkLimits(t)
		}
	})
}

// checkLimits fails if a node above its limit gets a replica, a partition loses one, or space stays unused that a
// short partition or an overfull node needs.
func (w *testMap) checkLimits(t failer) {
	t.Helper()
	replicas, _ := w.load()
	for p := range w.Rows {
		row := &w.Rows[p]
		existing, isAbove := 0, false
		for _, id := range w.eligible() {
			if row.HasData(id) {
				existing++
			}
			if slices.Contains(row.Target, id) && replicas[id] > w.limit(id) {
				if isAbove = true; !row.HasData(id) {
					t.Fatalf("partition %d gets a replica on %v, which has %d and room for %d", p, id, replicas[id], w.limit(id))
				}
			}
		}
		isShort := len(row.Target) < w.wanted()
		if len(row.Target) < min(existing, w.wanted()) || len(row.Target) > w.wanted() || !isShort && w.LacksRoom(row) {
			t.Fatalf("partition %d is %+v, with %d replicas wanted", p, *row, w.wanted())
		}
		for _, id := range w.eligible() {
			if (isShort || isAbove) && replicas[id] < w.limit(id) && !slices.Contains(row.Target, id) {
				t.Fatalf("partition %d has the target %v, although %v has room", p, row.Target, id)
			}
		}
	}
}

// Two of five nodes are lost. The remaining space goes to the partitions with one replica.
func TestPlanRepairsPartitionsWithFewestReplicasFirst(t *testing.T) {
	w := newTestMap(shape{nodes: 5, partitions: 100, replicas: 3})
	w.plan()
	w.settle(every)
	for i := range w.Peers {
		w.Peers[i].Limited, w.Peers[i].Limit = true, 75
	}
	w.Peers[0].State, w.Peers[1].State = partition.Replaced, partition.Replaced
	w.plan()
	w.checkStable(t)
	lacking := 0
	for p := range w.Rows {
		if len(w.Rows[p].Target) < 2 {
			t.Errorf("partition %d has the target %v", p, w.Rows[p].Target)
		}
		if w.LacksRoom(&w.Rows[p]) {
			lacking++
		}
	}
	if lacking != 75 {
		t.Errorf("%d partitions lack room, want 75: 225 of 300 replicas fit", lacking)
	}
}
