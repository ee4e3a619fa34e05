package replica

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestUnreachablePeerIsSuspectUntilItRespondsOrIsRemoved(t *testing.T) {
	n := newServingPrimary(inSync(1, 2, 3))
	want := func(suspects ...partition.NodeID) {
		t.Helper()
		if got := n.Suspects(start); !slices.Equal(got, suspects) {
			t.Errorf("the suspects are %v, want %v", got, suspects)
		}
	}
	want()
	n.ReportUnreachable(2, start)
	n.ReportUnreachable(3, start)
	want(2, 3)
	n.Receive(2, 1, &Heartbeat{}, start)
	want(3)
	without3 := inSync(1, 2)
	without3.Version++
	n.SetMap(without3, start)
	want()
}
