package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/tests/soak"
)

// A value that takes 13 s on an ordinary slow link (16 MiB at 10 Mbit/s) makes no node slow. Here it is 200 KiB at
// 15 KiB/s.
func TestSlowNetworkIsNotReportedForLargeValue(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := withSpareReplicas(t, 6001+2*seed)
			w.clientsStopped = true
			w.runFor(t, 5*time.Second)
			w.rate = 15 << 10
			for _, n := range w.nodes {
				n.core.cfg.MinNetworkRate = w.rate / 2
			}
			w.runFor(t, 10*time.Second)
			m := w.raft.latest()
			version := m.Version

			c := &simClient{w: w, id: 9, seen: map[string]partition.Timestamp{}}
			call := &simCall{client: c, partition: 0, start: w.now, deadline: w.now + time.Minute}
			call.op = partition.Op{Key: []byte(w.oracle.keys[0][0]), Kind: partition.OpPut, Value: make([]byte, 200<<10)}
			call.newID(0)
			call.attempt()

			begin := w.now
			for w.now < begin+2*time.Minute {
				w.runFor(t, 500*time.Millisecond)
				for _, n := range w.nodes {
					if s := n.core.DegradedNodes()[n.id]; s != health.OK {
						t.Fatalf("%v: node %d says of itself that it is slow: %v", w.now-begin, n.id, s)
					}
				}
				if now := w.raft.latest(); now.Version != version {
					t.Errorf("%v: map %d: %+v", w.now-begin, now.Version, now.Rows)
					version = now.Version
				}
				if call.done && w.now > begin+40*time.Second {
					break
				}
			}

			if !call.done {
				t.Errorf("the write is not done after %v", w.now-begin)
			}
		})
	}
}

// Forwarded requests and their responses take the Bulk lane, too. The replication protocol does not see them.
func TestSlowNetworkIsNotReportedForLargeForwardedRequests(t *testing.T) {
	for seed := range uint64(6) {
		w := withSpareReplicas(t, 6001+2*seed)
		for _, n := range w.nodes {
			n.core.cfg.LargeEntry = defaultLargeEntry // a large write would wait behind the request, and lose a replica
		}
		row := w.raft.latest().Rows[0]
		version := w.raft.latest().Version
		w.lastArrival[simConn{row.Primary, row.Target[1], partition.Bulk}] = w.now + 14*time.Second // 16 MiB at 10 Mbit/s
		end := w.now + 30*time.Second
		for w.now < end {
			w.runFor(t, 100*time.Millisecond)
			for _, n := range w.nodes {
				if n.core.health.IsSlow() {
					t.Fatalf("seed %d: node %d says after %v that it is slow", w.seed, n.id, w.now-end+30*time.Second)
				}
			}
		}
		if now := w.raft.latest(); now.Version != version {
			t.Errorf("seed %d: the map went from version %d to %d: %+v", w.seed, version, now.Version, now.Rows)
		}
	}
}

// A partition with a value of 16 MiB moves over a link of 10 Mbit/s.
func TestLargeValueMovesOverSlowLink(t *testing.T) {
	var longest time.Duration // of the moves
	for seed := range uint64(12) {
		w := withSpareReplicas(t, 6001+2*seed)
		if len(w.nodes) < 4 {
			continue
		}

		w.clientsStopped = true
		w.runFor(t, 5*time.Second)
		c := &simClient{w: w, id: 9, seen: map[string]partition.Timestamp{}}
		call := &simCall{client: c, partition: 0, start: w.now, deadline: w.now + time.Minute}
		call.op = partition.Op{Key: []byte(w.oracle.keys[0][0]), Kind: partition.OpPut, Value: make([]byte, 200<<10)}
		call.newID(0)
		call.attempt()
		w.runFor(t, 5*time.Second)

		w.rate = 15 << 10
		for _, n := range w.nodes {
			n.core.cfg.MinNetworkRate = w.rate / 2
		}
		w.runFor(t, 5*time.Second)

		w.raft.moveTargets(w)
		begin, version, slow := w.now, w.raft.latest().Version, 0
		for w.now < begin+2*time.Minute && !w.settled() {
			w.runFor(t, 100*time.Millisecond)
			for _, n := range w.nodes {
				if n.core.health.IsSlow() {
					slow++
				}
			}
		}

		t.Logf("seed %d: done %v, settled %v after %v, map %d to %d, slow for %d", w.seed, call.done, w.settled(), w.now-begin, version, w.raft.latest().Version, slow)
		if !w.settled() {
			t.Error("not settled")
		}
		longest = max(longest, w.now-begin)
	}

	if longest < 10*time.Second {
		t.Errorf("no seed has moved the large value: the longest move took %v", longest)
	}
}

// Raft does not respond for 10 s while a follower wants to take over. Meanwhile the follower grants no leases.
func TestSlowNetworkIsNotReportedWhileTakeoverWaitsForRaft(t *testing.T) {
	for seed := range soak.Size[uint64](10, 40) {
		w := withSpareReplicas(t, 7001+2*seed)
		row := w.raft.latest().Rows[0]
		old := w.node(row.Primary)
		w.raft.haltedUntil = w.now + 10*time.Second
		old.pause(2500*time.Millisecond, false)
		seen := []partition.NodeID{}
		for range 300 {
			w.runFor(t, 100*time.Millisecond)
			for _, n := range w.nodes {
				if n.core.health.IsSlow() && !slices.Contains(seen, n.id) {
					seen = append(seen, n.id)
					t.Errorf("seed %d: node %d is slow: %v; old primary %d", w.seed, n.id, n.core.DegradedNodes()[n.id], old.id)
				}
			}
		}
	}
}

// The Raft leader and many requests cannot reach a node, although its heartbeats arrive. The other nodes must take over
// its partitions, whether or not it learns that it is marked down.
func TestDownNodeLosesItsPrimaries(t *testing.T) {
	for _, knows := range []bool{true, false} {
		for seed := range uint64(6) {
			w := withSpareReplicas(t, 3001+2*seed)
			down := w.raft.latest().Rows[0].Primary
			w.raft.setState(down, partition.Down)
			w.node(down).markedDown, w.node(down).receivesNoMaps = true, !knows
			w.waitUntil(t, "taken over", func() bool { leads, _ := rolesOf(w, down); return leads == 0 })
			for _, row := range w.raft.latest().Rows {
				if row.IsShort() {
					t.Errorf("seed %d: node %d is down, and has dropped the others: %+v", w.seed, down, row)
				}
			}

			w.runFor(t, 20*time.Second)
			if leads, _ := rolesOf(w, down); leads > 0 {
				t.Errorf("seed %d: node %d is down, and leads %d partitions", w.seed, down, leads)
			}
			another := w.node(w.raft.latest().Rows[0].Primary).core
			if got := another.DegradedNodes()[down]; got != health.SlowNetwork {
				t.Errorf("seed %d: node %d is down, but its heartbeats arrive: status has %q", w.seed, down, got)
			}

			w.node(down).receivesNoMaps = false
			w.raft.setState(down, partition.Active)
			w.waitUntil(t, "settled again", w.settled)
			if got := another.DegradedNodes(); len(got) > 0 {
				t.Errorf("seed %d: all nodes work again, but status has %v", w.seed, got)
			}
		}
	}
}

// Only the path between two nodes drops large messages. Each reports the other, so neither leads a partition. This is
// intended, because a request forwarded between them would need that path.
func TestBlackholeBetweenTwoNodesIsAvoided(t *testing.T) {
	for seed := range soak.Size[uint64](3, 10) {
		w := withSpareReplicas(t, 5001+2*seed)
		row := w.raft.latest().Rows[0]
		a, b := row.Target[0], row.Target[1]
		w.blackholed[[2]partition.NodeID{a, b}], w.blackholed[[2]partition.NodeID{b, a}] = true, true
		w.runFor(t, 20*time.Second)
		version, failed := w.raft.latest().Version, w.timedOut
		w.runFor(t, time.Minute)
		leadsA, _ := rolesOf(w, a)
		leadsB, _ := rolesOf(w, b)
		if now := w.raft.latest().Version; leadsA+leadsB > 0 || w.timedOut > failed || now != version {
			t.Errorf("seed %d: the nodes lead %d and %d partitions; in a minute %d operations failed, and the map went from version %d to %d",
				w.seed, leadsA, leadsB, w.timedOut-failed, version, now)
		}
		clear(w.blackholed)
		w.waitUntil(t, "settled again", w.settled)
	}
}

// The path to a node drops large messages, then all messages, and then recovers. While isolated, the node cannot know
// whether its network is healthy. If it assumed so, it would be found slow again on reconnecting, and have to wait out
// a cooldown.
func TestNodeStaysMarkedSlowWhileCutOffFromAllPeers(t *testing.T) {
	for seed := range uint64(10) {
		w := withSpareReplicas(t, 5001+2*seed)
		bad := w.node(w.raft.latest().Rows[0].Primary)
		paths := func(set map[[2]partition.NodeID]bool) {
			for _, n := range w.nodes {
				set[[2]partition.NodeID{n.id, bad.id}], set[[2]partition.NodeID{bad.id, n.id}] = true, true
			}
		}
		paths(w.blackholed)
		w.waitUntil(t, "slow", bad.core.health.IsSlow)
		paths(w.cuts)
		for range 200 {
			w.runFor(t, 100*time.Millisecond)
			if !bad.core.health.IsSlow() {
				t.Fatalf("seed %d: the node hears nobody, and says that its network is good", w.seed)
			}
		}
		clear(w.cuts)
		w.runFor(t, time.Second)
		clear(w.blackholed)
		w.waitUntil(t, "settled again", w.settled)
		if times := bad.core.health.SlowEpisodes(); times > 1 {
			t.Errorf("seed %d: the network was bad once, but the node counted as slow %d times", w.seed, times)
		}
	}
}

// A path with a wrong MTU lets heartbeats through and loses data. Clients of the other nodes notice it for a few
// seconds at most.
func TestBlackholedNodeDoesNotBlockWrites(t *testing.T) {
	paths := map[string]func(w *simulation, bad, other partition.NodeID){
		"to the node":   func(w *simulation, bad, other partition.NodeID) { w.blackholed[[2]partition.NodeID{other, bad}] = true },
		"from the node": func(w *simulation, bad, other partition.NodeID) { w.blackholed[[2]partition.NodeID{bad, other}] = true },
		"both ways": func(w *simulation, bad, other partition.NodeID) {
			w.blackholed[[2]partition.NodeID{other, bad}], w.blackholed[[2]partition.NodeID{bad, other}] = true, true
		},
	}

	for name, blackhole := range paths {
		t.Run(name, func(t *testing.T) {
			for seed := range soak.Size[uint64](3, 10) {
				w := withSpareReplicas(t, 5001+2*seed)
				bad := w.raft.latest().Rows[0].Primary
				for _, n := range w.nodes {
					if n.id != bad {
						blackhole(w, bad, n.id)
					}
				}

				w.runFor(t, 20*time.Second)
				if leads, inSync := rolesOf(w, bad); leads+inSync > 0 {
					t.Errorf("seed %d: after 20 s the node still leads %d partitions and is in %d in-sync sets", w.seed, leads, inSync)
				}

				version, failed, written := w.raft.latest().Version, w.timedOut, w.oracle.writes
				w.runFor(t, time.Minute)
				if now := w.raft.latest().Version; now != version || w.timedOut > failed+3 || w.oracle.writes < written+100 {
					t.Errorf("seed %d: in a minute %d operations failed, %d writes were acknowledged, and the map went from version %d to %d",
						w.seed, w.timedOut-failed, w.oracle.writes-written, version, now)
				}

				clear(w.blackholed)
				w.waitUntil(t, "settled again", w.settled)
			}
		})
	}
}
