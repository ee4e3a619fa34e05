package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Once the lease has expired, another replica may have become primary.
func TestLeaseExpiryStopsReads(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	end := start.Add(n.cfg.LeaseDuration)
	if err := n.CheckRead(0, 10, []byte("k"), end-1); err != nil {
		t.Errorf("while the lease runs: %v", err)
	}
	if err := n.CheckRead(0, 10, []byte("k"), end); err == nil {
		t.Error("a read was allowed when the lease had expired")
	}
}

func TestPrimaryWithoutLeasesIsReportedAsStalled(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	stalledAt := func(now health.Instant) int {
		n.Tick(now)
		return n.Status().Stalled
	}
	expiry := start.Add(n.cfg.LeaseDuration)
	late := expiry.Add(reportStallAfter)

	if got := stalledAt(start) + stalledAt(expiry) + stalledAt(late-1); got != 0 {
		t.Errorf("a short stall was reported %d times", got)
	}
	if got := stalledAt(late); got != 1 {
		t.Errorf("%d partitions are stalled, want 1", got)
	}

	m := *n.m
	m.Version++
	m.Rows = slices.Clone(m.Rows)
	m.Rows[0].Primary = 2
	m.Rows[0].Term = partition.Term(m.Version)
	n.SetMap(&m, late)
	if got := stalledAt(late.Add(time.Second)); got != 0 {
		t.Errorf("%d partitions are stalled after a takeover", got)
	}
}

// A lease covers terms up to the version that its heartbeat names. Two maps can come at the same moment.
func TestHeartbeatCarriesLatestRingVersion(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	n.Ready()
	for range 2 {
		m := *n.m
		m.Version++
		n.SetMap(&m, n.now)
	}
	n.Messages()
	got := n.m.Version - 2
	for _, out := range n.Ready().Control {
		if b, ok := out.Message.(*Heartbeat); ok {
			got = b.Version
		}
	}
	if got != n.m.Version {
		t.Errorf("the last heartbeat has ring version %d, want %d", got, n.m.Version)
	}
}

// A grant may be for a heartbeat of the previous incarnation. The clock may have stalled since, or restarted with the
// machine. So the time in the grant says nothing about the takeover delay.
func TestLeaseGrantForEarlierIncarnationIsIgnored(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	n.ReportClockStall()
	n.SetMap(inSync(1, 2), start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start.Add(-time.Second), MinVersion: 9}, start)
	if err := n.CheckRead(0, 10, []byte("k"), start); err != errNoLease {
		t.Errorf("got %v, want %v", err, errNoLease)
	}
}

// The follower's takeover delay runs from the arrival of the heartbeat, however long the grant travels.
func TestLeaseIsNotExtendedByLateGrant(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	sent := start.Add(n.cfg.HeartbeatInterval)
	end := sent.Add(n.cfg.LeaseDuration)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: sent, MinVersion: 9}, end.Add(-time.Millisecond))
	if err := n.CheckRead(0, 10, []byte("k"), end-1); err != nil {
		t.Errorf("while the lease runs: %v", err)
	}
	if err := n.CheckRead(0, 10, []byte("k"), end); err != errNoLease {
		t.Errorf("one lease after the heartbeat was sent: got %v, want %v", err, errNoLease)
	}
}

// The follower's takeover delay covers only terms up to the ring version in the heartbeat.
func TestLeaseOfEarlierTermAllowsNoRead(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	n.SetMap(nextMap(n, func(row *partition.Row) { row.Term = 11 }), start)
	n.Receive(2, 1, &Report{Term: 11}, start)
	if err := n.CheckRead(0, 11, []byte("k"), start); err != errNoLease {
		t.Errorf("with the lease of term 10: got %v, want %v", err, errNoLease)
	}
	n.Receive(2, 1, &LeaseGrant{Version: 11, Sent: start, MinVersion: 9}, start)
	if err := n.CheckRead(0, 11, []byte("k"), start); err != nil {
		t.Errorf("with a new lease: %v", err)
	}
}

// Raft may commit the takeover at any moment. A grant would let the old primary keep serving reads afterwards.
func TestLeaseIsNotGrantedDuringTakeover(t *testing.T) {
	n, now := New(DefaultConfig(2, 1), nil, start), start
	n.SetMap(inSync(1, 2), now)
	grants := func() bool {
		n.Receive(1, 1, &Heartbeat{Version: 10, Sent: now}, now)
		return hasMessage[*LeaseGrant](n.Ready().Control)
	}
	if !grants() {
		t.Fatal("no grant at first")
	}
	for len(n.Ready().Changes) == 0 {
		if now = now.Add(tick); now > start.Add(time.Minute) {
			t.Fatal("the follower of a failed primary proposes nothing")
		}
		n.Tick(now)
	}
	if grants() {
		t.Error("a grant while the outcome of the proposal is unknown")
	}
	n.Resolved(now) // The map is the same, so the proposal has failed.
	if !grants() {
		t.Error("no grant after the proposal has failed")
	}
}
