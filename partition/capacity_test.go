package partition_test

import (
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// Shortfall is 0 exactly if the plan places all replicas. Rationing is greedy, and may place a few less than fit.
func TestSpaceShortfallIsZeroExactlyWhenPlanPlacesAllReplicas(t *testing.T) {
	const size = 1000
	soak.Check(t, func(t *rapid.T) {
		w := newTestMap(shape{
			nodes:      rapid.IntRange(2, 8).Draw(t, "nodes"),
			partitions: rapid.IntRange(1, 100).Draw(t, "partitions"),
			replicas:   rapid.IntRange(1, 4).Draw(t, "replicas"),
		})
		w.plan()
		w.settle(every)
		replicas, _ := w.load()
		spaces := make(map[partition.NodeID]partition.Space)
		for i := range w.Peers {
			p := &w.Peers[i]
			p.Limited, p.Limit = true, replicas[p.ID]+rapid.IntRange(0, 20).Draw(t, "room")
			spaces[p.ID] = partition.Space{Used: int64(size * replicas[p.ID]), Capacity: int64(size*p.Limit + size/2)}
		}
		got := partition.Shortfall(&w.Map, spaces, w.Peers[0].ID)
		w.Peers[0].State = partition.Leaving
		w.plan()
		missing := 0
		for _, target := range w.targets() {
			missing += w.wanted() - len(target)
		}
		if (got == 0) != (missing == 0) || got > int64(missing*size) {
			t.Fatalf("%d bytes are lacking, and the plan lacks %d replicas of %d bytes", got, missing, size)
		}
	})
}

// Without a quorum, nodes stay down without being replaced. What is lacking then is nodes, not space.
func TestTooFewNodesDoNotCountAsSpaceShortfall(t *testing.T) {
	const size, partitions = 1000, 100
	w := newTestMap(shape{nodes: 5, partitions: partitions, replicas: 3})
	w.plan()
	w.settle(every)
	replicas, _ := w.load()
	for i := range w.Peers[:3] {
		w.Peers[i].State = partition.Down
	}
	lost, survivor := w.Peers[3].ID, w.Peers[4].ID
	used := int64(size * replicas[survivor])
	for capacity, want := range map[int64]int64{70 << 30: 0, used: size*partitions - used} {
		spaces := map[partition.NodeID]partition.Space{survivor: {Used: used, Capacity: capacity}}
		if got := partition.Shortfall(&w.Map, spaces, lost); got != want {
			t.Errorf("with a capacity of %d bytes, %d are lacking, want %d", capacity, got, want)
		}
	}
}
