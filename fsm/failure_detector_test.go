package fsm

import (
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

func TestDiagnose(t *testing.T) {
	const replaceAfter = time.Minute
	active := partition.Peer{ID: 2, Incarnation: 3}
	in := func(s partition.PeerState) partition.Peer {
		p := active
		p.State = s
		return p
	}
	silent := in(partition.Leaving)
	silent.MarkedDown = true
	newcomer := partition.Peer{ID: 2, Incarnation: 1, Importing: true, State: partition.Down}

	heard := func(silence time.Duration) health.Contact { return health.Contact{Heard: true, Silence: silence} }
	unheard := func(silence time.Duration) health.Contact {
		return health.Contact{Silence: silence, Grace: health.StartGrace}
	}
	mark := func(c peerChange) command { return &peerState{2, 3, c} }

	settled := partition.Row{InSync: ids{1, 2}, Target: ids{1, 2}, MinInSync: 1}
	elsewhere := partition.Row{InSync: ids{1}, Target: ids{1}, MinInSync: 1}
	missed := partition.Row{InSync: ids{1}, Target: ids{1, 2}, MinInSync: 2}

	for _, c := range []struct {
		name string
		p    partition.Peer
		s    health.Contact
		row  partition.Row
		want command
	}{
		{"active and heard", active, heard(health.DownTimeout - 1), settled, nil},
		{"active and silent", active, heard(health.DownTimeout), settled, mark(peerDown)},
		{"active, not yet heard by a new leader", active, unheard(health.StartGrace - 1), settled, nil},
		{"active, never heard", active, unheard(health.StartGrace), settled, mark(peerDown)},
		{"active and missed, just heard", active, heard(health.UrgentDownTimeout - 1), missed, nil},
		{"active and missed", active, heard(health.UrgentDownTimeout), missed, mark(peerDown)},
		{"active and missed, not yet heard", active, unheard(health.StartGrace - 1), missed, nil},
		{"down and heard", in(partition.Down), heard(health.BackWithin - 1), settled, mark(peerBack)},
		{"down, heard a while ago", in(partition.Down), heard(health.BackWithin), settled, nil},
		{"down, just looked for", in(partition.Down), unheard(0), settled, nil},
		{"down for long", in(partition.Down), heard(replaceAfter), settled, mark(peerReplaced)},
		{"down for long, never heard", in(partition.Down), unheard(replaceAfter), settled, mark(peerReplaced)},
		{"replaced and heard", in(partition.Replaced), heard(0), settled, mark(peerBack)},
		{"replaced and silent", in(partition.Replaced), heard(replaceAfter), settled, nil},
		{"leaving and heard", in(partition.Leaving), heard(health.DownTimeout - 1), settled, nil},
		{"leaving and silent", in(partition.Leaving), heard(health.DownTimeout), settled, mark(peerDown)},
		{"leaving, known to be silent", silent, heard(replaceAfter), settled, nil},
		{"leaving, known to be silent, and heard", silent, heard(0), settled, mark(peerBack)},
		{"added and never up", newcomer, unheard(replaceAfter), elsewhere, &RemovePeer{ID: 2}},
		{"added, not for long", newcomer, unheard(replaceAfter - 1), elsewhere, nil},
		{"added, up, and silent since", newcomer, heard(replaceAfter), elsewhere, &peerState{2, 1, peerReplaced}},
		{"added, with a replica in sync", newcomer, unheard(replaceAfter), settled, &peerState{2, 1, peerReplaced}},
	} {
		m := &partition.Map{Rows: []partition.Row{c.row}}
		if got := diagnose(m, c.p, c.s, nil, replaceAfter); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestDetectorIgnoresRepliesFromBeforeItsStart(t *testing.T) {
	start := time.Now()
	replied, lastLog := start.Add(-time.Millisecond), uint64(100)
	d := &failureDetector{
		grace: health.StartGrace, peers: make(map[partition.NodeID]watchedPeer),
		lastReply: func(partition.NodeID) (time.Time, uint64) { return replied, lastLog },
		lastLog:   func() uint64 { return 0 },
	}
	p := partition.Peer{ID: 2, State: partition.Leaving}

	if s := d.contact(p, start); s != (health.Contact{Grace: health.StartGrace}) || d.ready(p, 100, start) {
		t.Errorf("by what an earlier leadership heard: %+v", s)
	}
	if s := d.contact(p, start.Add(time.Minute)); s.Heard || s.Silence != time.Minute {
		t.Errorf("a minute later: %+v", s)
	}
	if !d.live(p, start.Add(health.DownTimeout-1)) || d.live(p, start.Add(health.DownTimeout)) {
		t.Error("the benefit of the doubt does not last for health.DownTimeout")
	}

	replied = start.Add(time.Second)
	if s := d.contact(p, replied); s != (health.Contact{Heard: true}) {
		t.Errorf("just heard: %+v", s)
	}
	for last, want := range map[uint64]bool{100: true, 100 + maxPromotionLag: true, 101 + maxPromotionLag: false} {
		if got := d.ready(p, last, replied); got != want {
			t.Errorf("ready with a log to 100 of %d: got %v, want %v", last, got, want)
		}
	}
	if lastLog = 0; d.ready(p, 5, replied) {
		t.Error("ready without an entry")
	}

	p.MarkedDown = true
	now := replied.Add(time.Millisecond)
	if s := d.contact(p, now); s.Heard {
		t.Errorf("known to be silent, by what was heard before: %+v", s)
	}

	replied = now.Add(time.Millisecond)
	if s := d.contact(p, replied); !s.Heard {
		t.Errorf("heard since: %+v", s)
	}
}

// A path with a wrong MTU lets heartbeats through, but no entries.
func TestPeerWithStuckLogIsDown(t *testing.T) {
	start := time.Now()
	now, peerLog, leaderLog := start, uint64(100), uint64(100)
	d := &failureDetector{
		peers:     make(map[partition.NodeID]watchedPeer),
		lastReply: func(partition.NodeID) (time.Time, uint64) { return now, peerLog },
		lastLog:   func() uint64 { return leaderLog },
	}
	p := partition.Peer{ID: 2}
	expect := func(after time.Duration, want bool) {
		t.Helper()
		now = start.Add(after)
		if got := d.live(p, now); got != want {
			t.Errorf("after %v, with %d of %d entries: live is %v, want %v", after, peerLog, leaderLog, got, want)
		}
	}
	expect(0, true)
	expect(time.Minute, true) // its log is complete
	leaderLog++
	expect(time.Minute+health.StuckLogTimeout, true)
	expect(time.Minute+health.StuckLogTimeout+1, false)
	peerLog++
	expect(2*time.Minute, true)
}

// An unreachable peer's log falls behind when the leader marks it down. Its downtime must still count from its last
// reply, or it would be replaced late.
func TestDowntimeCountsFromLastReply(t *testing.T) {
	start, last := time.Unix(1000, 0), uint64(7)
	replied := start.Add(time.Second)
	d := &failureDetector{
		peers:     make(map[partition.NodeID]watchedPeer),
		lastReply: func(partition.NodeID) (time.Time, uint64) { return replied, 7 },
		lastLog:   func() uint64 { return last },
	}
	peer := partition.Peer{ID: 1}
	d.contact(peer, start)
	d.contact(peer, replied.Add(health.DownTimeout))
	last++
	if got := d.contact(peer, replied.Add(time.Minute)).Silence; got != time.Minute {
		t.Errorf("silent for %v, want a minute", got)
	}
}

// With a replication factor of 1, wrongly marking the node down would move all its partitions away and back.
func TestPeerRestartResetsFailureDetector(t *testing.T) {
	start := time.Unix(1000, 0)
	replied := start.Add(time.Second)
	d := &failureDetector{
		grace: health.StartGrace, peers: make(map[partition.NodeID]watchedPeer),
		lastReply: func(partition.NodeID) (time.Time, uint64) { return replied, 7 },
		lastLog:   func() uint64 { return 7 },
	}
	peer := partition.Peer{ID: 1, Incarnation: 1}
	expect := func(at time.Time, wantDown bool) {
		t.Helper()
		if got := d.contact(peer, at).IsDown(&partition.Map{}, peer.ID, nil); got != wantDown {
			t.Errorf("incarnation %d, %v after the last reply: down is %v, want %v", peer.Incarnation, at.Sub(replied), got, wantDown)
		}
	}
	expect(start, false)
	restarted := replied.Add(health.DownTimeout)
	expect(restarted, true)

	peer.Incarnation++
	expect(restarted, false)
	expect(restarted.Add(health.DownTimeout), true)
}

// With three nodes in three zones, the short UrgentDownTimeout applies only if a partition is blocked until the node is
// marked down.
func TestUnresponsivePeerIsMarkedDownSoonerIfItBlocksPartition(t *testing.T) {
	for _, c := range []struct {
		inSync, silent []partition.NodeID
		want           bool
	}{
		{[]partition.NodeID{1, 2, 3}, []partition.NodeID{3}, false},
		{[]partition.NodeID{1, 2, 3}, []partition.NodeID{2, 3}, true},
		{[]partition.NodeID{1, 3}, []partition.NodeID{3}, true},
		{[]partition.NodeID{1, 2}, []partition.NodeID{2, 3}, false},
	} {
		m := &partition.Map{
			Level: partition.SpreadLevel, Peers: []partition.Peer{{ID: 1, Zone: "a"}, {ID: 2, Zone: "b"}, {ID: 3, Zone: "c"}},
			Rows: []partition.Row{{Primary: 1, InSync: c.inSync, Target: []partition.NodeID{1, 2, 3}, MinInSync: 2}},
		}
		if got := diagnose(m, m.Peers[2], health.Contact{Heard: true, Silence: health.UrgentDownTimeout}, c.silent, time.Hour); (got != nil) != c.want {
			t.Errorf("in sync %v, silent %v: the command for node 3 is %+v, want one: %v", c.inSync, c.silent, got, c.want)
		}
	}
}

func TestLeaderWithoutQuorumMarksNobodyDown(t *testing.T) {
	m := &partition.Map{Peers: []partition.Peer{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}}
	servers := []server{{1, true}, {2, true}, {3, true}, {4, false}}
	now, old := health.Contact{Heard: true}, health.Contact{Heard: true, Silence: health.UrgentDownTimeout}
	if hasQuorumContact(m, servers, []health.Contact{now, old, old, now}) {
		t.Error("one voter of three and a non-voter count as a quorum")
	}
	if !hasQuorumContact(m, servers, []health.Contact{now, old, now, old}) {
		t.Error("two voters of three do not count as a quorum")
	}
}

func TestIsolatedPeerIsMarkedDownThenReplacedUntilItReconnects(t *testing.T) {
	for _, votes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 6)
			c.settle()
			watcher := c.leader()
			silent := watcher.Status().Nonvoters[0]
			if votes {
				silent = watcher.successors()[0]
			}
			state := func() partition.PeerState { p, _ := watcher.Map().Peer(silent); return p.State }

			start := time.Now()
			c.isolate(silent, true)
			c.eventually(30*time.Second, "down", func() bool { return state() == partition.Down })
			down := time.Since(start)
			if down < health.DownTimeout-leaderLeaseTimeout || down > health.DownTimeout+2*leaderTickInterval { // the proposal takes time too
				t.Errorf("down after %v", down)
			}

			c.eventually(2*time.Minute, "replaced", func() bool { return state() == partition.Replaced })
			if d := time.Since(start); d < time.Minute-time.Second || d > time.Minute+2*time.Second {
				t.Errorf("replaced after %v", d)
			}

			c.isolate(silent, false)
			start = time.Now()
			c.eventually(30*time.Second, "back", func() bool { return state() == partition.Active })
			t.Logf("votes: %v; down after %v, back after %v", votes, down, time.Since(start))

			c.requireConverged()
			c.settle()
		})
	}
}

// After a pause, an old leader sees no recent replies, and may mark the new leader down before it steps down.
func TestLeaderClearsItsOwnDownMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader().cfg.Self
		other := c.up[leader%3+1]
		if err := other.Propose(c.ctx(time.Second), &peerState{leader, 1, peerDown}); err != nil {
			t.Fatal(err)
		}
		var refusal Refusal // the leader may already have marked itself back
		if err := other.Propose(c.ctx(time.Second), &peerState{leader, 1, peerReplaced}); err != nil && !errors.As(err, &refusal) {
			t.Fatal(err)
		}
		c.eventually(10*time.Second, "the leader is back", func() bool {
			p, _ := c.up[leader].Map().Peer(leader)
			return p.State == partition.Active
		})
	})
}

// A down mark by an earlier leader must not stick.
func TestNewLeaderClearsDownMarkOfLivePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		id := partition.NodeID(3)
		if c.leader().cfg.Self == id {
			id = 2
		}
		if err := c.up[1].Propose(c.ctx(time.Second), &peerState{id, 1, peerDown}); err != nil {
			t.Fatal(err)
		}
		if err := c.leader().handOver(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.eventually(5*time.Second, "active", func() bool { p, _ := c.up[1].Map().Peer(id); return p.State == partition.Active })
	})
}

func TestPeerThatNeverCameUpIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		if err := c.up[2].Propose(c.ctx(10*time.Second), &AddPeer{ID: 9, Name: "n9", Address: "host9:1", JoinID: 99}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Second)
		if p, ok := c.up[2].Map().Peer(9); !ok || p.State == partition.Leaving {
			t.Fatalf("too soon: %v %+v", ok, p)
		}
		c.eventually(30*time.Second, "removed", func() bool { _, ok := c.up[2].Map().Peer(9); return !ok })
		if err := c.up[2].Propose(c.ctx(10*time.Second), &AddPeer{ID: 9, Name: "n9", Address: "host9:1", JoinID: 99}); !errors.Is(err, ErrBarred) {
			t.Fatalf("added again: %v", err)
		}
	})
}

// A node that has restarted into a running cluster becomes leader soon after. The cluster is not starting, so a peer
// that has never replied to it gets no start grace.
func TestRestartedLeaderMarksPeerDownWithoutStartupGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		next, silent := old.cfg.Self%3+1, (old.cfg.Self+1)%3+1
		c.stop(next)
		if err := c.start(next, nil).Up(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.isolate(silent, true)
		old.raft.HandOver(serverID(next))
		c.eventually(2*time.Second, "the one that came back leads", func() bool { return c.leader() == c.up[next] })
		start := time.Now()
		c.eventually(health.StartGrace, "down", func() bool { p, _ := old.Map().Peer(silent); return p.State == partition.Down })
		if took := time.Since(start); took > health.DownTimeout+time.Second {
			t.Errorf("down after %v of a new leadership, want %v", took, health.DownTimeout)
		}
	})
}
