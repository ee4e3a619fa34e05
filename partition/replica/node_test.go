package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// When a primary's process continues after a pause, the other copies get time to answer, whatever the first
// input is.
func TestNobodyIsDroppedAfterAPauseOfThePrimary(t *testing.T) {
	const pause = 1300 * time.Millisecond // more than Silence, less than Promise
	inputs := map[string]func(n *Node, now health.Instant){
		"a tick":            func(*Node, health.Instant) {},
		"a beacon":          func(n *Node, now health.Instant) { n.Receive(3, 1, &Heartbeat{Version: 10}, now) },
		"a finished write":  func(n *Node, now health.Instant) { n.Stored(nil, now) },
		"a read":            func(n *Node, now health.Instant) { n.CheckRead(0, 10, nil, now) },
		"a lost connection": func(n *Node, now health.Instant) { n.Lost(4, now) },
	}
	for first, input := range inputs {
		t.Run(first, func(t *testing.T) {
			m := onePartition(1, 2, 3)
			m.Table[0].InSync = m.Table[0].Target
			now := start
			n := New(DefaultConfig(1, 1), nil, now)
			n.SetMap(m, now)
			hear := func() {
				for _, id := range []partition.NodeID{2, 3} {
					n.Receive(id, 1, &LeaseGrant{Version: 10, Sent: now, Taken: 9}, now)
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

// A cluster without clients comes to rest. If its nodes still did something then, they would do it for ever.
func TestNodesWithoutWorkAreIdle(t *testing.T) {
	for seed := range uint64(10) {
		w := peaceful(5000 + seed)
		w.quiet = true
		w.until(t, "settled", w.settled)
		w.until(t, "idle", func() bool {
			return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return !n.core.isIdle() })
		})
		for end := w.now + time.Minute; w.now < end; {
			if err := w.runUntil(w.now + 100*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			for _, n := range w.nodes {
				if !n.core.isIdle() {
					t.Fatalf("seed %d: node %v has something to do again, %v after all were idle", w.seed, n.id, time.Minute-(end-w.now))
				}
			}
		}
	}
}
