package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Node 3 missed one heartbeat, long ago. That does not make it suspect when this node becomes primary.
func TestFollowerIsNotDroppedForOldMissedHeartbeat(t *testing.T) {
	n := newLastFollower()
	n.peer(3).sendHeartbeat()
	n.Ready() // the heartbeat is lost
	if _, at := runUntilProposal(n, true, start.Add(time.Hour), start.Add(20*time.Second)); at != 0 {
		t.Fatalf("proposed something at %v, beside a primary that lives", at)
	}
	given := inSync(1, 2, 3)
	given.Rows[0].InSync = []partition.NodeID{1, 3}
	given.Version, given.Rows[0].Epoch, given.Rows[0].Term = 11, 11, 11
	n.SetMap(given, n.now)
	n.Tick(n.now.Add(tick))
	if r := n.Ready(); len(r.Changes) > 0 {
		t.Errorf("proposed %+v before node 3 could say anything", r.Changes)
	}
}

func TestFollowerIsDroppedAfterSuspectTimeout(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	lastHeartbeat := start.Add(20 * time.Second)
	change, at := runUntilProposal(n, false, lastHeartbeat, start.Add(time.Minute))
	if due := lastHeartbeat.Add(n.cfg.SuspectTimeout); len(change.InSync) != 1 || at <= due || at > due.Add(tick) {
		t.Errorf("proposed %+v at %v, want the set without the replica in (%v, %v]", change, at, due, due.Add(tick))
	}
}

// When a primary's process resumes after a pause, its followers get time to respond, whatever the first input is.
func TestFollowerIsNotDroppedAfterPrimaryPause(t *testing.T) {
	const pause = 1300 * time.Millisecond // more than SuspectTimeout, less than TakeoverDelay
	inputs := map[string]func(n *Node, now health.Instant){
		"a tick":            func(*Node, health.Instant) {},
		"a heartbeat":       func(n *Node, now health.Instant) { n.Receive(3, 1, &Heartbeat{Version: 10}, now) },
		"a finished write":  func(n *Node, now health.Instant) { n.Stored(nil, now) },
		"a read":            func(n *Node, now health.Instant) { n.CheckRead(0, 10, nil, now) },
		"a lost connection": func(n *Node, now health.Instant) { n.ReportMessageLoss(4, now) },
	}

	for first, input := range inputs {
		t.Run(first, func(t *testing.T) {
			m := onePartition(1, 2, 3)
			m.Rows[0].InSync = m.Rows[0].Target
			now := start
			n := New(DefaultConfig(1, 1), nil, now)
			n.SetMap(m, now)

			hear := func() {
				for _, id := range []partition.NodeID{2, 3} {
					n.Receive(id, 1, &LeaseGrant{Version: 10, Sent: now, MinVersion: 9}, now)
				}
			}
			for _, id := range []partition.NodeID{2, 3} {
				n.Receive(id, 1, &Report{Term: 10}, now)
			}

			for range 20 {
				now = now.Add(50 * time.Millisecond)
				hear()
				n.Tick(now)
			}
			if err := n.CheckRead(0, 10, nil, now); err != nil {
				t.Fatalf("before the pause: %v", err)
			}

			now = now.Add(pause)
			input(n, now)
			now = now.Add(time.Millisecond)
			n.Tick(now)
			if r := n.Ready(); len(r.Changes) > 0 {
				t.Errorf("after a pause of %v: proposes %+v", pause, r.Changes)
			}
		})
	}
}

// A replica whose process is gone is dropped while its last grants are still valid. They must not bring it back
// into the set. Otherwise it would come and go as fast as Raft can change the map.
func TestDeadFollowerDoesNotRejoinWhileItsLeaseIsValid(t *testing.T) {
	for seed := range uint64(20) {
		w := faultFreeCluster(4000 + seed)
		w.waitUntil(t, "settled", w.settled)
		victim := w.nodes[0]
		victim.dead = true
		victim.crash()
		dropped := make(map[partition.ID]bool)
		for end := w.now + 2*DefaultConfig(1, 1).LeaseDuration; w.now < end; {
			for _, n := range w.nodes[1:] {
				n.input(func(now health.Instant) { n.core.ReportUnreachable(victim.id, now) })
			}
			if err := w.runUntil(w.now + 10*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			for p, row := range w.raft.latest().Rows {
				in := slices.Contains(row.InSync, victim.id)
				if in && dropped[partition.ID(p)] {
					t.Fatalf("seed %d: partition %d: node %d is in sync again, though it is dead: %+v", w.seed, p, victim.id, row)
				}
				dropped[partition.ID(p)] = !in
			}
		}
	}
}
