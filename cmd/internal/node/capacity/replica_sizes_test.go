package capacity

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestUnmeasuredReplicaSizesAreExtrapolated(t *testing.T) {
	own, other := partition.Row{InSync: []partition.NodeID{1}}, partition.Row{InSync: []partition.NodeID{2}}
	sizes := []replicaSize{{10, 100}, {}, {30, 300}, {}, {}}

	extrapolate(sizes, 3, []partition.Row{own, other, own, other, own}, 1)
	if want := []replicaSize{{10, 100}, {}, {30, 300}, {}, {20, 200}}; !slices.Equal(sizes, want) {
		t.Errorf("got %v, want %v", sizes, want)
	}
}
