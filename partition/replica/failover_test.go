package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// newLastFollower returns node 1 as a follower. Node 2 is the primary, and node 3 may take over before node 1.
func newLastFollower() *Node {
	m := inSync(1, 2, 3)
	m.Rows[0].Primary, m.Rows[0].Target = 2, []partition.NodeID{2, 3, 1}
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	return n
}

// runUntilProposal runs node 1 until its first proposal or until end, and returns the proposal and its time. The peers
// respond to heartbeats until the time silent. If isPrimary is set, node 2 also sends heartbeats until then.
func runUntilProposal(n *Node, isPrimary bool, silent, end health.Instant) (change partition.Change, at health.Instant) {
	for now := n.now; now < end; now = now.Add(tick) {
		alive := now <= silent
		if !alive && !n.m.IsDown(2) {
			n.SetMap(othersSilent(n.m), now)
		}
		if isPrimary && alive && now.Sub(start)%n.cfg.HeartbeatInterval == 0 {
			n.Receive(2, 1, &Heartbeat{Version: 10, Sent: now}, now)
		}
		n.Tick(now)
		n.Messages()
		r := n.Ready()
		if len(r.Changes) > 0 {
			return r.Changes[0], now
		}
		for _, out := range r.Control {
			if b, ok := out.Message.(*Heartbeat); ok && alive {
				n.Receive(out.To, 1, &LeaseGrant{Version: b.Version, Sent: b.Sent, MinVersion: 9}, now)
			}
		}
	}
	return change, 0
}

// The first follower in succession order fails together with the primary. The second follower does not wait for it, and
// drops it right after taking over.
func TestTakeoverSkipsFollowerThatFailedWithPrimary(t *testing.T) {
	for _, idle := range []time.Duration{2 * time.Second, 20 * time.Second} {
		n := newLastFollower()
		lastHeartbeat := start.Add(idle)
		change, at := runUntilProposal(n, true, lastHeartbeat, start.Add(time.Minute))
		if due := lastHeartbeat.Add(n.cfg.TakeoverDelay); change.Primary != 1 || at < due || at >= due.Add(tick) {
			t.Fatalf("after %v: proposed %+v at %v, want itself as primary in [%v, %v)", idle, change, at, due, due.Add(tick))
		}
		taken := othersSilent(inSync(1, 2, 3))
		taken.Rows[0].InSync = []partition.NodeID{1, 3}
		taken.Version, taken.Rows[0].Epoch, taken.Rows[0].Term = 12, 12, 12
		n.SetMap(taken, at.Add(time.Millisecond))
		n.Resolved(at.Add(time.Millisecond))
		if r := n.Ready(); len(r.Changes) != 1 || !slices.Equal(r.Changes[0].InSync, []partition.NodeID{1}) {
			t.Errorf("after %v: when it leads it proposes %+v, want the set without node 3, at once", idle, r.Changes)
		}
	}
}

func TestTakeoverBeginsAfterTakeoverDelay(t *testing.T) {
	n := New(DefaultConfig(1, 1), nil, start)
	m := inSync(1, 2)
	m.Rows[0].Primary = 2
	n.SetMap(m, start)
	lastHeartbeat := start.Add(20 * time.Second)
	change, at := runUntilProposal(n, true, lastHeartbeat, start.Add(time.Minute))
	if due := lastHeartbeat.Add(n.cfg.TakeoverDelay); change.Primary != 1 || at < due || at >= due.Add(tick) {
		t.Errorf("proposed %+v at %v, want itself as primary in [%v, %v)", change, at, due, due.Add(tick))
	}
}

// newFirstFollower returns node 1 as the follower that takes over first. It has just had a heartbeat from node 2, the
// primary.
func newFirstFollower() *Node {
	m := inSync(1, 2, 3)
	m.Rows[0].Primary, m.Rows[0].Target = 2, []partition.NodeID{2, 1, 3}
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	lastHeartbeat := start.Add(2 * time.Second)
	runUntilProposal(n, true, lastHeartbeat, lastHeartbeat+1)
	return n
}

// proposesAfter lets the duration pass without any input, and reports whether the next tick proposes a change.
func proposesAfter(n *Node, d time.Duration) bool {
	n.Tick(n.now.Add(d))
	return len(n.Ready().Changes) > 0
}

func TestFollowerDoesNotCountItsOwnPauseAsPrimarysSilence(t *testing.T) {
	n := newFirstFollower()
	for _, pause := range []time.Duration{2 * time.Second, 1500 * time.Millisecond, time.Minute} {
		if proposesAfter(n, pause) || proposesAfter(n, 400*time.Millisecond) {
			t.Fatalf("the follower took over after its own pause of %v", pause)
		}
		n.Receive(2, 1, &Heartbeat{Version: 10, Sent: n.now}, n.now)
	}
}

func TestConstantlyPausingFollowerTakesOverFromDeadPrimary(t *testing.T) {
	for pause, want := range map[time.Duration]int{600 * time.Millisecond: 3, 5 * time.Second: 2} {
		n := newFirstFollower()
		pauses := 1
		for pauses < 100 && !proposesAfter(n, pause) {
			pauses++
		}
		if pauses != want {
			t.Errorf("the takeover needed %d pauses of %v, want %d", pauses, pause, want)
		}
	}
}

func TestEarlyPauseDoesNotDelayTakeover(t *testing.T) {
	n := newFirstFollower()
	due := n.now.Add(n.cfg.TakeoverDelay)
	n.Tick(n.now.Add(time.Second))
	if _, at := runUntilProposal(n, false, due, due.Add(time.Minute)); at < due || at >= due.Add(tick) {
		t.Errorf("took over at %v, want %v", at, due)
	}
}

func TestPauseDoesNotDelayTakeoverFromPrimaryThatRefusesConnections(t *testing.T) {
	n := newFirstFollower()
	n.peer(2).health.OnRefused()
	if !proposesAfter(n, 2*time.Second) {
		t.Error("the follower waited for a primary whose process is gone")
	}
}
