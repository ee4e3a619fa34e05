package fsm

import (
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition"
)

// newZonedLog returns a log of peers 1 to 3, in which the first two have the zones a and b.
func newZonedLog(t *testing.T) *testLog {
	l := newTestLog(t, 8)
	l.Map.Level = partition.ZoneLevel
	l.joinAtLevel(partition.ZoneLevel, 2, 3)
	l.reportZone(1, "a")
	l.reportZone(2, "b")
	return l
}

// joinAtLevel adds peers with that feature level, and without zones.
func (l *testLog) joinAtLevel(level partition.Level, ids ...partition.NodeID) {
	l.t.Helper()
	for _, id := range ids {
		c := joiner(id)
		c.Level = level
		l.mustPropose(1, c)
	}
}

// reportZone has a running peer report its zone.
func (l *testLog) reportZone(id partition.NodeID, zone string) {
	l.t.Helper()
	p, _ := l.Map.Peer(id)
	l.mustPropose(id, &peerUp{p.Address, p.Level, zone, 0})
}

func (l *testLog) zones() (all []string) {
	for _, p := range l.Map.Peers {
		all = append(all, p.Zone)
	}
	return all
}

// Older releases drop zones. If only some nodes applied them, the maps would diverge.
func TestZonesAreIgnoredUntilEveryNodeSupportsThem(t *testing.T) {
	l := newTestLog(t, 8)
	l.joinAtLevel(partition.ZoneLevel-1, 2, 3)
	l.reportZone(1, "a")
	up := func(id partition.NodeID) {
		l.number[id]++
		if got := l.apply(header{id, 2, l.number[id]}, &peerUp{"h:1", partition.ZoneLevel, "a", 0}); got != 0 {
			t.Fatal(got)
		}
	}
	for id := range partition.NodeID(3) {
		up(id + 1)
		if got := l.zones(); !slices.Equal(got, []string{"", "", ""}) {
			t.Fatalf("%d nodes know zones: the map has %q", id+1, got)
		}
	}
	for id, zone := range []string{"a", "b", "c"} {
		l.reportZone(partition.NodeID(id+1), zone)
	}
	if got := l.zones(); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Fatalf("all nodes have reported their zones: the map has %q", got)
	}
}

func TestZoneIsKeptIfPeerReportsNone(t *testing.T) {
	l := newZonedLog(t)
	for _, tt := range []struct{ reported, want string }{{"", "b"}, {strings.Repeat("z", maxStringLen+1), "b"}, {"c", "c"}} {
		l.number[2]++
		p, _ := l.Map.Peer(2)
		if got := l.apply(header{2, p.Incarnation + 1, l.number[2]}, &peerUp{p.Address, p.Level, tt.reported, 0}); got != 0 {
			t.Fatal(got)
		}
		if p, _ = l.Map.Peer(2); p.Zone != tt.want {
			t.Errorf("reported %.9q: got zone %q, want %q", tt.reported, p.Zone, tt.want)
		}
	}
}

func TestZoneIsRequiredOnceEveryPeerHasOne(t *testing.T) {
	without := func(l *testLog) *AddPeer {
		c := joiner(4)
		c.Level = partition.ZoneLevel
		return c
	}
	l := newZonedLog(t)
	l.mustPropose(1, without(l)) // allowed, because peer 3 still has no zone
	for _, finish := range map[string]func(l *testLog){
		"the last one reports its zone": func(l *testLog) { l.reportZone(3, "c") },
		"the last one leaves":           func(l *testLog) { l.mustPropose(1, &RemovePeer{ID: 3}) },
	} {
		l := newZonedLog(t)
		finish(l)
		before, c := l.cloneMap(), without(l)
		if got := l.propose(1, c); got != ErrNoZone || l.Map.Version != before.Version {
			t.Errorf("a node without a zone joins: %v, want ErrNoZone", got)
		}
		c.Name, c.Address = "n2", "h2:1" // as a node that has lost its data does
		if got := l.propose(1, c); got != ErrNoZone {
			t.Errorf("it takes the place of a peer: %v, want ErrNoZone", got)
		}
		c.Zone = "b"
		l.mustPropose(1, c)
	}
}
