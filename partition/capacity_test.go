package partition_test

import (
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
)

// Shortfall is 0 exactly if the plan places all replicas. Rationing is greedy, and may place a few less than fit.
func TestShortfallPredictsThePlan(t *testing.T) {
	const size = 1000
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(rapid.IntRange(2, 8).Draw(t, "nodes"), rapid.IntRange(1, 100).Draw(t, "partitions"), rapid.IntRange(1, 4).Draw(t, "replicas"))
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
