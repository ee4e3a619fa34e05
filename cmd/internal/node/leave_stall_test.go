package node

import (
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

func TestLeaveAdvisesCancellingOnlyIfItWaitsForLastNodeOfSecondZone(t *testing.T) {
	for zones, want := range map[string]bool{"yxxy": true, "xxxy": true, "yxyy": false, "yxzy": false, "yxxx": false} {
		m := &partition.Map{Settings: partition.Settings{Replicas: 2}}
		for i, state := range []partition.PeerState{partition.Leaving, partition.Active, partition.Active, partition.Down} {
			m.Peers = append(m.Peers, partition.Peer{ID: partition.NodeID(i + 1), State: state, Zone: zones[i : i+1]})
		}
		advice := remedyForDownNodes(m, "d", remedy.CancelLeave.Command("a"))
		if got := strings.Contains(advice.Text, "in zone x, so cancel the leave"); got != want {
			t.Errorf("zones %s: got %q, want the advice to cancel: %t", zones, advice, want)
		}
	}
}

// Leaver a is the primary, and can hand over only to a node of the target. So b and c do not help, although they are in sync.
func TestLeaveNamesDownNodesIfWholeTargetIsDown(t *testing.T) {
	m := &partition.Map{
		Settings: partition.Settings{Replicas: 2},
		Peers: []partition.Peer{
			{ID: 1, Name: "a", State: partition.Leaving},
			{ID: 2, Name: "b", State: partition.Active},
			{ID: 3, Name: "c", State: partition.Active},
			{ID: 4, Name: "e", State: partition.Down},
			{ID: 5, Name: "d", State: partition.Down},
		},
		Rows: []partition.Row{{Primary: 1, InSync: []partition.NodeID{1, 2, 3}, Target: []partition.NodeID{4, 5}, MinInSync: 1}},
	}
	if got, want := awaitedByLeave(m, 1), []string{"d", "e"}; !slices.Equal(got, want) {
		t.Errorf("the leave waits for %q, want %q", got, want)
	}
}
