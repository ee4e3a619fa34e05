package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Urgent changes are proposed at once, and the others with them, or with the next tick.
func TestChangesThatCanWaitAreProposedTogether(t *testing.T) {
	n := served(inSync(1, 2))
	propose := func(urgent bool) {
		n.changes.add(&proposal{change: partition.Change{Primary: 1}, copy: n.copies[0], urgent: urgent})
	}
	expect := func(what string, want int) {
		t.Helper()
		if got := len(n.Ready().Changes); got != want {
			t.Errorf("%s: %d changes proposed, want %d", what, got, want)
		}
		if want > 0 {
			n.changes.underWay = nil
		}
	}
	propose(false)
	propose(false)
	expect("before the tick", 0)
	n.Tick(start.Add(tick))
	expect("after the tick", 2)
	propose(false)
	propose(true)
	expect("one is urgent", 2)
}

// A copy whose process is gone is dropped while its last grants are still valid. They must not bring it back
// into the set. Otherwise it would come and go as fast as Raft can change the map.
func TestACopyThatIsGoneIsNotLetBackForItsLastGrants(t *testing.T) {
	for seed := range uint64(20) {
		w := peaceful(4000 + seed)
		w.until(t, "settled", w.settled)
		victim := w.nodes[0]
		victim.dead = true
		victim.crash()
		dropped := make(map[partition.ID]bool)
		for end := w.now + 2*DefaultConfig(1, 1).LeaseDuration; w.now < end; {
			for _, n := range w.nodes[1:] {
				n.input(func(now health.Instant) { n.core.Refused(victim.id, now) })
			}
			if err := w.runUntil(w.now + 10*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			for p, row := range w.authority.latest().Table {
				in := slices.Contains(row.InSync, victim.id)
				if in && dropped[partition.ID(p)] {
					t.Fatalf("seed %d: partition %d: node %d is in sync again, though it is dead: %+v", w.seed, p, victim.id, row)
				}
				dropped[partition.ID(p)] = !in
			}
		}
	}
}

func TestAFullPrimaryHandsOver(t *testing.T) {
	n := served(inSync(1, 2))
	n.SetFull(true, start)
	r := n.Ready()
	if len(r.Changes) != 1 || r.Changes[0].Primary != 2 || len(r.Changes[0].InSync) != 2 {
		t.Fatalf("proposed %+v, want node 2 as primary", r.Changes)
	}
	_, _, err := n.Propose(1, putOp(1), Seen{}, start, 1000)
	if !errors.Is(err, partition.ErrUnavailable) || errors.Is(err, partition.ErrNoSpace) {
		t.Errorf("a put meanwhile: %v, want it tried again", err)
	}
}

func TestAFullFollowerIsDroppedAsFarAsTheMinimumAllows(t *testing.T) {
	for minimum, want := range map[int][]partition.NodeID{2: {1, 3}, 3: nil} {
		m := inSync(1, 2, 3)
		m.Table[0].MinInSync = minimum
		n := served(m)
		n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9, Full: true}, start)
		n.Tick(start.Add(50 * time.Millisecond))
		r := n.Ready()
		accepted, _, err := n.Propose(1, putOp(1), Seen{}, start.Add(50*time.Millisecond), 1000)
		if want == nil {
			if len(r.Changes) > 0 || accepted || !errors.Is(err, partition.ErrNoSpace) {
				t.Errorf("minimum %d: proposed %+v, a put %t, %v; want nothing and ErrNoSpace", minimum, r.Changes, accepted, err)
			}
			continue
		}
		if len(r.Changes) != 1 || !slices.Equal(r.Changes[0].InSync, want) || !accepted {
			t.Errorf("minimum %d: proposed %+v, a put %t, %v; want %v, and it taken", minimum, r.Changes, accepted, err, want)
		}
	}
}

func TestANodeThatStopsHandsEverythingOver(t *testing.T) {
	for seed := range uint64(20) {
		w := peaceful(1000 + seed)
		for _, n := range w.nodes {
			w.until(t, "settled", w.settled)
			n.input(n.core.Withdraw)
			w.until(t, "withdrawn", func() bool { return n.core.Withdrawn(n.clock()) })
			m := w.authority.latest()
			for i := range m.Table {
				row := &m.Table[i]
				if slices.Contains(row.InSync, n.id) {
					t.Errorf("seed %d: node %d is in sync for partition %d still: %+v", w.seed, n.id, i, *row)
				}
				c := w.node(row.Primary).core.copy(partition.ID(i))
				if c.row.Term == row.Term && (c.primary == nil || c.primary.phase != serving) {
					t.Errorf("seed %d: partition %d is not served when node %d has withdrawn", w.seed, i, n.id)
				}
			}
			n.crash()
		}
		w.until(t, "settled", w.settled)
	}
}

func TestNodesThatStopTogetherDoNotWaitForEachOther(t *testing.T) {
	for seed := range uint64(20) {
		w := peaceful(2000 + seed)
		w.until(t, "settled", w.settled)
		for _, n := range w.nodes {
			n.input(n.core.Withdraw)
		}
		begun := w.now
		w.until(t, "withdrawn", func() bool {
			return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return !n.core.Withdrawn(n.clock()) })
		})
		if took := w.now - begun; took > 2*DefaultConfig(1, 1).HeartbeatInterval {
			t.Errorf("seed %d: all have withdrawn after %v, want within two beacons", w.seed, took)
		}
	}
}

func TestANodeThatStopsStaysWhereTheMinimumNeedsIt(t *testing.T) {
	w := peaceful(3000)
	for seed := w.seed; len(w.nodes) > simReplicas; seed++ {
		w = peaceful(seed) // one where every node has every copy
	}
	w.until(t, "settled", w.settled)
	first, second := w.nodes[0], w.nodes[1]
	first.dead = true
	first.crash()
	w.until(t, "without the first", func() bool {
		return !slices.ContainsFunc(w.authority.latest().Table, func(row partition.Row) bool { return slices.Contains(row.InSync, first.id) })
	})
	second.input(second.core.Withdraw)
	w.until(t, "withdrawn", func() bool { return second.core.Withdrawn(second.clock()) })
	for i, row := range w.authority.latest().Table {
		if row.Primary != w.nodes[2].id || len(row.InSync) != row.MinInSync {
			t.Errorf("partition %d: got %+v, want primary %d and the minimum in sync", i, row, w.nodes[2].id)
		}
	}
}

func TestAnUncleanPrimaryServesNothingAndSaysWhetherItsReplicaIsComplete(t *testing.T) {
	complete := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Terms: []partition.TermStart{{Term: 5, First: 1}}}
	incomplete := complete
	incomplete.Missing = &partition.Missing{After: 20}
	for name, found := range map[string]map[partition.ID]partition.Position{"complete": {0: complete}, "incomplete": {0: incomplete}, "none": nil} {
		m := onePartition(1, 2)
		m.Table[0].Unclean = true
		n := New(DefaultConfig(1, 1), found, start)
		n.SetMap(m, start)
		if r := n.Ready(); len(r.Changes) != 1 || r.Changes[0].Decline == (name == "complete") {
			t.Errorf("%s: proposed %+v", name, r.Changes)
		}
		n.Resolved(start) // and it has failed
		n.Tick(start.Add(tick))
		if n.CheckRead(0, 10, []byte("k"), start.Add(tick)) == nil {
			t.Errorf("%s: a read may be answered", name)
		}
	}
}

func TestAFormerReplicaIsNotDeleted(t *testing.T) {
	for _, former := range [][]partition.NodeID{nil, {3}} {
		m := inSync(1, 2, 3)
		m.Table[0].InSync, m.Table[0].Target, m.Table[0].Former = []partition.NodeID{1}, []partition.NodeID{1, 2}, former
		n := New(DefaultConfig(3, 1), map[partition.ID]partition.Position{0: {LogStart: 1}}, start)
		n.SetMap(m, start)
		n.Tick(start.Add(tick))
		asks := slices.ContainsFunc(n.Messages(), func(out Outbound) bool { _, ok := out.Message.(*Detached); return ok })
		if asks != (former == nil) {
			t.Errorf("former replicas %v: node 3 asks whether it may delete its replica: %v", former, asks)
		}
	}
}

// The replication factor has fallen from five to three while node 5 is down.
func TestNoCompleteReplicaIsGivenUpForOneThatIsDown(t *testing.T) {
	for state, want := range map[partition.PeerState]int{partition.Active: 0, partition.Leaving: 1} {
		m := inSync(1, 2, 3, 4, 5)
		m.Table[0].InSync, m.Table[0].Target = []partition.NodeID{1, 2, 3, 4}, []partition.NodeID{1, 2, 5}
		m.Peers[2].State, m.Peers[4].State = state, partition.Down
		n := served(m)
		n.Tick(start.Add(tick))
		if got := n.Ready().Changes; len(got) != want {
			t.Errorf("node 3 is %v: proposed %+v, want %d changes", state, got, want)
		}
	}
}
