package member

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/transport"
)

func TestHandshakeAcceptsEarlierReleaseOnlyIfMapShowsPreviousLevel(t *testing.T) {
	const own, previous, old, unstated = 15, 14, 9, 0
	const peer, stranger = 2, 3
	cluster := func(level, ofPeer partition.Level) *partition.Map {
		return &partition.Map{Level: level, Peers: []partition.Peer{{ID: 1, Level: own}, {ID: peer, Level: ofPeer}}}
	}

	for name, c := range map[string]struct {
		node     partition.NodeID
		stated   partition.Level
		m        *partition.Map
		isTooOld bool
	}{
		"this release in an old cluster":         {peer, own, cluster(old, old), false},
		"this release after the raise":           {peer, own, cluster(own, old), false},
		"the next release":                       {peer, own + 1, cluster(own, own), false},
		"a rolling upgrade":                      {peer, previous, cluster(previous, previous), false},
		"a rollback":                             {peer, previous, cluster(previous, own), false},
		"a rollback that comes too late":         {peer, previous, cluster(own, own), false},
		"a joiner that the map does not list":    {stranger, previous, cluster(previous, previous), false},
		"any peer of a joiner":                   {peer, previous, nil, false},
		"an old release in an old cluster":       {peer, unstated, cluster(old, old), true},
		"the previous release in an old cluster": {peer, previous, cluster(old, previous), true},
		"a joiner of an old cluster":             {stranger, previous, cluster(old, old), true},
		"an old release after the raise":         {peer, unstated, cluster(own, old), true},
		"the previous release after the raise":   {peer, previous, cluster(own, previous), true},
		"an old release that states its level":   {peer, old, nil, true},
		"an old release that states no level":    {peer, unstated, cluster(previous, previous), true},
	} {
		if got := isReleaseTooOld(own, transport.Identity{Node: c.node, Level: c.stated}, c.m); got != c.isTooOld {
			t.Errorf("%s: refused: %t, want %t", name, got, c.isTooOld)
		}
	}
}
