package member

import (
	"strings"
	"testing"

	"pipelinedht/partition"
)

func TestRefusalToForgetWarnsOfLostWritesOnlyIfNodeMayHaveWrittenAlone(t *testing.T) {
	type ids = []partition.NodeID
	const losesWrites, losesNone = "alone has the latest writes", "has every acknowledged write"
	for name, test := range map[string]struct {
		minimum int
		former  ids
		want    string
	}{
		"a write needs one replica":  {minimum: 1, former: ids{2}, want: losesWrites},
		"no other replica is left":   {minimum: 2, want: losesWrites},
		"a write needs two replicas": {minimum: 2, former: ids{2}, want: losesNone},
	} {
		m := &partition.Map{
			Peers: []partition.Peer{{ID: 1, Name: "a", State: partition.Down}, {ID: 2, Name: "b"}},
			Rows:  []partition.Row{{Primary: 1, InSync: ids{1}, Former: test.former, MinInSync: test.minimum}},
		}
		if got := lastCopyError(m.Peers[0], m).Error(); !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q in it", name, got, test.want)
		}
	}
}
