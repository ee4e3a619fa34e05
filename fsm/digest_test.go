package fsm

import (
	"maps"
	"slices"
	"testing"

	"pipelinedht/partition"
)

// A different checksum would fence healthy nodes during a rolling upgrade.
func TestMapChecksumNeverChanges(t *testing.T) {
	m := &partition.Map{
		Version: 9,
		Peers:   []partition.Peer{{ID: 1, Incarnation: 3}, {ID: 2, Incarnation: 4}},
		Rows:    []partition.Row{{Epoch: 8, Term: 7, Primary: 2, InSync: []partition.NodeID{1, 2}}},
	}
	if got, want := checksumOf(m), uint32(0x8a56f6a2); got != want {
		t.Errorf("checksum: got %#x, want %#x", got, want)
	}
}

func TestDigestComparisonDistinguishesDivergedPeerFromLaggingPeer(t *testing.T) {
	type incarnations = map[partition.NodeID]partition.Incarnation
	own := &digest{Checksums: []mapChecksum{{50, 1}, {52, 2}}, Incarnations: incarnations{1: 5}, Term: 4}
	farBehind, farAhead := []mapChecksum{{10, 7}}, []mapChecksum{{90, 7}}

	for name, c := range map[string]struct {
		response digest
		want     verdict
	}{
		"no map":                       {digest{}, inconclusive},
		"same map":                     {digest{Checksums: []mapChecksum{{52, 2}}}, agree},
		"slightly behind":              {digest{Checksums: []mapChecksum{{50, 1}}}, agree},
		"slightly ahead":               {digest{Checksums: []mapChecksum{{52, 2}, {53, 3}}}, agree},
		"another map":                  {digest{Checksums: []mapChecksum{{50, 1}, {52, 9}}}, conflict},
		"command in place of a no-op":  {digest{Checksums: []mapChecksum{{51, 9}}}, conflict},
		"far behind":                   {digest{Checksums: farBehind, Incarnations: incarnations{1: 4}}, inconclusive},
		"behind, with a later start":   {digest{Checksums: farBehind, Incarnations: incarnations{1: 6}}, conflict},
		"far ahead":                    {digest{Checksums: farAhead, Incarnations: incarnations{1: 6, 2: 1}}, inconclusive},
		"ahead, with an earlier start": {digest{Checksums: farAhead, Incarnations: incarnations{1: 4}}, conflict},
		"leader with a short log":      {digest{Checksums: farBehind, Term: 4, LeaderLastIndex: 51}, conflict},
		"leader that applies late":     {digest{Checksums: farBehind, Term: 4, LeaderLastIndex: 52}, inconclusive},
		"deposed leader":               {digest{Checksums: farBehind, Term: 3, LeaderLastIndex: 10}, inconclusive},
	} {
		if got := own.compareWithResponse(&c.response); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}

func TestNodeIsOutvotedOnlyIfSoleMajorityAgreesOnAnotherMap(t *testing.T) {
	type nodes = map[partition.NodeID]*digest
	with := func(sum uint32, voters ...partition.NodeID) *digest {
		return &digest{Checksums: []mapChecksum{{49, 0}, {50, sum}}, Voters: voters}
	}
	lagging := &digest{Checksums: []mapChecksum{{49, 0}}}
	ofThree, ofFive := with(2, 1, 2, 3), with(2, 1, 2, 3, 4, 5)

	for name, c := range map[string]struct {
		all  nodes // node 1 compares
		want bool
	}{
		"two of three":               {nodes{1: with(1, 1, 2, 3), 2: ofThree, 3: ofThree}, true},
		"node that votes alone":      {nodes{1: with(1, 1), 2: ofThree, 3: ofThree}, true},
		"three different maps":       {nodes{1: with(1, 1, 2, 3), 2: ofThree, 3: with(3, 1, 2, 3)}, false},
		"third voter lags":           {nodes{1: with(1, 1, 2, 3), 2: ofThree, 3: lagging}, false},
		"third voter is fenced":      {nodes{1: with(1, 1, 2, 3), 2: ofThree, 3: {Fenced: true}}, false},
		"one voter and a non-voter":  {nodes{1: with(1, 1, 2, 3), 2: ofThree, 4: ofThree}, false},
		"two of five":                {nodes{1: with(1, 1, 2, 3), 2: ofFive, 3: ofFive}, false},
		"cluster of two":             {nodes{1: with(1, 1, 2), 2: with(2, 1, 2)}, false},
		"opponent votes alone":       {nodes{1: with(1, 1, 2, 3), 2: with(2, 2)}, false},
		"two majorities, restarting": {nodes{1: with(1), 2: with(1, 1, 2), 3: ofFive, 4: ofFive, 5: ofFive}, false},
		"two majorities":             {nodes{1: with(1, 1, 2), 2: with(1, 1, 2), 3: ofFive, 4: ofFive, 5: ofFive}, false},
	} {
		opponents := slices.DeleteFunc(slices.Collect(maps.Values(c.all)), func(d *digest) bool { return compareDigests(c.all[1], d) != conflict })
		if got := isOutvoted(c.all[1], opponents, c.all); got != c.want {
			t.Errorf("%s: outvoted is %t, want %t", name, got, c.want)
		}
	}
}
