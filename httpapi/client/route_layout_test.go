package client

import (
	"testing"

	"pipelinedht/partition"
)

func TestCachedFeatureLevelDecreasesOnlyWhenClusterChanges(t *testing.T) {
	for cluster, want := range map[string]partition.Level{"same": 5, "other": 4} {
		known := New(fakeNode(0)).cluster
		known.adopt(&layout{cluster: "same", level: 5})
		known.adopt(&layout{cluster: cluster, level: 4})
		got := known.layout.Load().level
		if got != want {
			t.Errorf("after a ring of the %s cluster: got level %d, want %d", cluster, got, want)
		}
	}
}
