package fsm

import (
	"slices"
	"testing"
	"time"
)

// A node that has restarted empty is up. Its last event must not say that it has left.
func TestRejoinUnderSameNameRecordsOneEvent(t *testing.T) {
	l := newTestLog(t, 1)
	l.join(2)
	l.mustPropose(2, &ImportDone{})
	before := slices.Clone(l.Map.Peers)
	again := joiner(3)
	again.Name, again.Address = "n2", "h2:1"
	l.mustPropose(1, again)
	l.recordEvents(before, time.Now(), "")
	if len(l.History) != 1 || l.History[0].What != "has rejoined as a new member" || l.Map.HasPeer(2) {
		t.Errorf("the events are %+v, with the peers %+v; want one that says that n2 has rejoined", l.History, l.Map.Peers)
	}
}
