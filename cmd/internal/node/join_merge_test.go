package node

import (
	"testing"

	"pipelinedht/cmd/internal/node/merger"
	"pipelinedht/partition"
)

// The merge discards a returning node's copy of an intact partition, so it must not take one for intact too early.
func TestPartitionIsIntactOnlyWithLiveConfirmedReplica(t *testing.T) {
	const up, down, leftAt = 1, 2, 10
	for name, c := range map[string]struct {
		row  partition.Row
		want merger.Fate
	}{
		"served":              {partition.Row{InSync: []partition.NodeID{up}, ResetAt: leftAt}, merger.Intact},
		"down":                {partition.Row{InSync: []partition.NodeID{down}}, merger.Undecided},
		"an unclean election": {partition.Row{InSync: []partition.NodeID{up}, Unclean: true}, merger.Undecided},
		"restarted empty":     {partition.Row{InSync: []partition.NodeID{up}, ResetAt: leftAt + 1}, merger.GivenUp},
	} {
		m := &partition.Map{
			Peers: []partition.Peer{{ID: up, State: partition.Active}, {ID: down, State: partition.Down}},
			Rows:  []partition.Row{c.row},
		}
		if got := fateIn(m, 0, leftAt); got != c.want {
			t.Errorf("%s: got the fate %d, want %d", name, got, c.want)
		}
	}
}
