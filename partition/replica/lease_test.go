package replica

import (
	"testing"
	"time"
)

// Another copy may be primary by then.
func TestNobodyReadsAfterALeaseIsOver(t *testing.T) {
	n := served(inSync(1, 2))
	end := start.Add(n.cfg.LeaseDuration)
	if err := n.CheckRead(0, 10, []byte("k"), end-1); err != nil {
		t.Errorf("while the lease runs: %v", err)
	}
	if err := n.CheckRead(0, 10, []byte("k"), end); err == nil {
		t.Error("a read was allowed when the lease was over")
	}
}

// A lease covers terms up to the version that its beacon names. Two maps can come at the same moment.
func TestAPrimarysBeaconTellsOfItsLatestMap(t *testing.T) {
	n := served(inSync(1, 2))
	n.Ready()
	for range 2 {
		m := *n.m
		m.Version++
		n.SetMap(&m, n.now)
	}
	n.Messages()
	told := n.m.Version - 2
	for _, out := range n.Ready().Control {
		if b, ok := out.Message.(*Heartbeat); ok {
			told = b.Version
		}
	}
	if told != n.m.Version {
		t.Errorf("the last beacon tells of version %d, want %d", told, n.m.Version)
	}
}

// A grant may answer a beacon of the process before this one. The clock may have stood still since then, or
// have begun again with the machine. So the time in the grant says nothing about the promise.
func TestAGrantForAnEarlierProcessIsNoLease(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	n.LoseLeases(0, start)
	n.SetMap(inSync(1, 2), start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start.Add(-time.Second), Taken: 9}, start)
	if err := n.CheckRead(0, 10, []byte("k"), start); err != errNoLease {
		t.Errorf("got %v, want %v", err, errNoLease)
	}
}
