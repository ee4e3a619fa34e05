package member

import (
	"strings"
	"testing"

	"pipelinedht/partition"
)

// Operators paste these commands into a shell, and any node may choose its name.
func TestForgetAdviceQuotesNodeName(t *testing.T) {
	for name, want := range map[string]string{"peer1": "peer1", "-$(id)": "-- '-$(id)'", `a\b`: `'a'\\'b'`} {
		m := &partition.Map{Peers: []partition.Peer{{ID: 1, Name: name}}}
		if _, got := describeSoleHolders(m, []partition.NodeID{1}, "them"); !strings.HasSuffix(got.Text, "--lose-data "+want) {
			t.Errorf("%s: got %s, want it to end in %s", name, got, want)
		}
	}
}
