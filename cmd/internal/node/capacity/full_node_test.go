package capacity

import (
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

func TestFullNodeStaysReadyUnlessPeerCanServeClientsBetter(t *testing.T) {
	type ids = []partition.NodeID
	const self, other = 1, 2
	full := &status.NodeReport{Disk: &status.Disk{ReadOnly: true}}
	for what, c := range map[string]struct {
		other    *status.NodeReport
		inSync   ids
		caughtUp bool
		yields   bool
	}{
		"the other has space":                  {&status.NodeReport{}, ids{self, other}, true, true},
		"the other is new, and catches up":     {&status.NodeReport{NotReady: "catching up"}, ids{self}, true, false},
		"both are full":                        {full, ids{other}, true, false},
		"restarted, and behind the other":      {full, ids{other}, false, true},
		"restarted, and in sync":               {full, ids{self, other}, false, false},
		"restarted, and both are just as late": {full, ids{3}, false, false},
	} {
		m := &partition.Map{Rows: []partition.Row{{InSync: c.inSync, Target: ids{self, other, 3}}}}
		peers := readyPeersOf(m, self, map[partition.NodeID]*status.NodeReport{other: c.other})
		if got := peers.areBetterOff(c.caughtUp); got != c.yields {
			t.Errorf("%s: the node yields: %t, want %t", what, got, c.yields)
		}
	}
}
