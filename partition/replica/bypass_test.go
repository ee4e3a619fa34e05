package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// bypassedWithin is the longest time for which a slow node may delay requests.
const bypassedWithin = 15 * time.Second

// runningCluster returns a zonedCluster that has run long enough for the nodes to have latency baselines.
func runningCluster(t *testing.T, zones string, replicas int) *simulation {
	t.Helper()
	w := zonedCluster(t, zones, replicas)
	w.runFor(t, 10*time.Second)
	return w
}

func (w *simulation) hasNoRole(id partition.NodeID) bool {
	leads, inSync := rolesOf(w, id)
	return leads+inSync == 0
}

// bypass gives a node a slow disk, and waits until it has no role.
func (w *simulation) bypass(t *testing.T, id partition.NodeID) {
	t.Helper()
	w.node(id).lag = 150 * time.Millisecond
	w.waitUntil(t, "bypassed", func() bool { return w.hasNoRole(id) })
}

// expectAlways lets time pass, and fails as soon as holds returns false.
func (w *simulation) expectAlways(t *testing.T, d time.Duration, what string, holds func() bool) {
	t.Helper()
	for begin := w.now; w.now < begin+d; w.runFor(t, 50*time.Millisecond) {
		if !holds() {
			t.Fatalf("after %v it is not true that %s: %+v", w.now-begin, what, w.raft.latest().Rows[0])
		}
	}
}

func (w *simulation) expectAllNodesFit(t *testing.T, d time.Duration) {
	t.Helper()
	w.expectAlways(t, d, "nobody is blamed", func() bool { return !slices.ContainsFunc(w.nodes, (*simNode).isUnfit) })
}

func TestSlowNodeIsBypassedUntilItRecovers(t *testing.T) {
	for _, grayFailure := range grayFailures {
		for _, zones := range []string{"---", "abcab"} {
			t.Run(grayFailure.name+"/"+zones, func(t *testing.T) {
				w := runningCluster(t, zones, 3)
				m := w.raft.next()
				m.Rows[1].Target = []partition.NodeID{2, 1, 3} // as in a real cluster, each node gets heartbeats
				m.Rows[0].Target = []partition.NodeID{3, 1, 2}
				w.raft.maps = append(w.raft.maps, m)
				w.waitUntil(t, "settled", w.settled)
				slowNode, hasEnded := w.node(1), false

				grayFailure.injectEvery(slowNode, grayFailure.period, func() bool { return hasEnded })
				w.runFor(t, bypassedWithin)

				if got := slowNode.core.DegradedNodes()[slowNode.id]; got != grayFailure.cause {
					t.Errorf("the node says %v of itself, want %v", got, grayFailure.cause)
				}
				w.expectAlways(t, 45*time.Second, "it is bypassed, and no other is blamed", func() bool {
					return w.hasNoRole(slowNode.id) && !slices.ContainsFunc(w.nodes[1:], (*simNode).isUnfit)
				})
				hasEnded = true
				w.waitUntil(t, "settled again", w.settled)
			})
		}
	}
}

func TestNoNodeIsMarkedSlowWhenAllAreEquallySlow(t *testing.T) {
	for _, grayFailure := range grayFailures {
		t.Run(grayFailure.name, func(t *testing.T) {
			w := runningCluster(t, "---", 3)
			for _, n := range w.nodes {
				grayFailure.injectEvery(n, grayFailure.period, func() bool { return false })
			}
			w.expectAllNodesFit(t, time.Minute)
		})
	}
}

func TestWritesResumeAfterHungDiskAsFastAsAfterCrash(t *testing.T) {
	for hung, rest := range map[partition.NodeID][]partition.NodeID{1: {2, 3}, 2: {1, 3}} {
		w := runningCluster(t, "abc", 3)
		begin := w.now

		w.node(hung).hungUntil = w.now + time.Hour
		w.node(hung).raftCutUntil = w.now + time.Hour
		w.waitForWrite(t, rest...)

		if took := w.now - begin; took > 2500*time.Millisecond {
			t.Errorf("the disk of node %d hangs: the next write came after %v of simulated time", hung, took)
		}
	}
}

// Raft's log is on the slow disk too, so the primary can neither propose nor apply a handover in time.
func TestVerySlowPrimaryIsBypassedWhenCutOffFromRaft(t *testing.T) {
	w := runningCluster(t, "---", 3)
	n := w.node(1)
	n.lag = 700 * time.Millisecond
	w.runFor(t, 4*time.Second)
	n.raftCutUntil = w.now + time.Hour

	w.waitUntil(t, "slow", n.core.health.IsSlow)
	w.runFor(t, time.Second)

	if !w.hasNoRole(n.id) {
		t.Errorf("it still has a role: %+v", w.raft.latest().Rows)
	}
}

func TestSlowPrimaryHandsOverButStaysInSyncWithOnlyTwoReplicas(t *testing.T) {
	w := runningCluster(t, "---", 2)

	w.node(1).lag = 700 * time.Millisecond

	w.expectAlways(t, bypassedWithin, "two are in sync", func() bool { return len(w.raft.latest().Rows[0].InSync) == 2 })
	if row := w.raft.latest().Rows[0]; row.Primary != 2 {
		t.Errorf("node 2 does not lead: %+v", row)
	}
}

func TestSimultaneousStallOfAllDisksLeavesPartitionMapUnchanged(t *testing.T) {
	w := runningCluster(t, "---", 3)
	version := w.raft.latest().Version

	for i, n := range w.nodes {
		n.hungUntil = w.now + 4*time.Second + time.Duration(i)*100*time.Millisecond
	}

	w.expectAlways(t, 10*time.Second, "the map stays", func() bool { return w.raft.latest().Version == version })
}

func TestBypassedNodeReplacesPrimaryWithHungDisk(t *testing.T) {
	w := runningCluster(t, "abc", 3)
	w.bypass(t, 3)
	begin := w.now

	w.node(1).hungUntil = w.now + time.Hour
	w.waitForWrite(t, 2, 3)

	if took := w.now - begin; took > 5*time.Second {
		t.Errorf("the next write came after %v of simulated time", took)
	}
}

func TestStoppingNodeWaitsForBypassedNodeToRejoin(t *testing.T) {
	for stopping, rest := range map[partition.NodeID][]partition.NodeID{1: {2, 3}, 2: {1, 3}} {
		w := runningCluster(t, "---", 3)
		w.bypass(t, 3)

		w.node(stopping).dead = true
		w.node(stopping).stop(time.Minute)
		w.waitUntil(t, "stopped", func() bool { return w.node(stopping).core == nil })

		if got := w.raft.latest().Rows[0].InSync; !slices.Equal(got, rest) {
			t.Errorf("node %d has stopped with %v in sync, want %v", stopping, got, rest)
		}
		w.expectMinInSync(t, 2)
	}
}

func TestOnlyOneNodeOrZoneIsBypassed(t *testing.T) {
	for zones, want := range map[string][]partition.NodeID{"-----": {1, 3, 4, 5}, "aaaaa": {1, 3, 4, 5}, "abcab": {1, 3, 4}} {
		w := runningCluster(t, zones, 5)
		w.raft.latest().Rows[0].MinInSync = 3

		w.node(2).lag = 150 * time.Millisecond
		w.node(5).lag = 150 * time.Millisecond
		w.runFor(t, bypassedWithin)

		if got := w.raft.latest().Rows[0].InSync; !slices.Equal(got, want) {
			t.Errorf("zones %s: %v are in sync, want %v", zones, got, want)
		}
	}
}

func TestBrokenLinkMovesPrimariesButKeepsReplicasInSync(t *testing.T) {
	w := runningCluster(t, "---", 3)

	w.cut(1, 2)
	w.runFor(t, bypassedWithin)

	w.expectAlways(t, time.Minute, "node 3 leads, with all in sync", func() bool {
		row := w.raft.latest().Rows[0]
		return row.Primary == 3 && len(row.InSync) == 3
	})
	for id, want := range map[partition.NodeID][]partition.NodeID{1: {2}, 2: {1}, 3: nil} {
		if got := w.node(id).core.BadLinks(); !slices.Equal(got, want) {
			t.Errorf("node %d has bad links to %v, want %v", id, got, want)
		}
	}
	clear(w.cuts)
	w.waitUntil(t, "settled again", w.settled)
}

func TestOneCrashAndPlannedRestartsDoNotMarkNodeSlow(t *testing.T) {
	w := runningCluster(t, "---", 3)
	n := w.node(1)
	n.dead = true // the test starts it

	n.crash()
	w.expectAllNodesFit(t, 20*time.Second)
	for range 5 {
		n.start()
		w.expectAllNodesFit(t, 2*time.Second)
		n.stop(time.Second)
		w.expectAllNodesFit(t, 3*time.Second)
	}
}

func TestCrashLoopingNodeStaysOutOfInSyncSets(t *testing.T) {
	w := runningCluster(t, "---", 3)
	n := w.node(1)
	n.dead = true // the test starts it
	crashLoop := grayFailure{inject: func(n *simNode, _ time.Duration) {
		n.crash()
		w.after(2500*time.Millisecond, n.start)
	}}

	crashLoop.injectEvery(n, 5*time.Second, func() bool { return false })
	w.runFor(t, bypassedWithin)

	w.expectAlways(t, time.Minute, "it has no role", func() bool { return w.hasNoRole(n.id) })
}

func TestBypassedNodeKnowsWhenItHasCaughtUp(t *testing.T) {
	w := runningCluster(t, "---", 3)
	n := w.node(3)
	n.distance = 100 * time.Millisecond
	w.waitUntil(t, "unfit", func() bool { return n.core.health.Fitness() != health.Fit })
	n.dead = true // the test starts it
	n.crash()
	w.runFor(t, 5*time.Second)
	missed := w.node(1).core.replica(0).log.Commit

	n.start()
	w.waitUntil(t, "caught up", n.core.HasCaughtUp)

	if log := n.core.replica(0).log; log.Last.Seq < missed || log.Missing != nil || !w.hasNoRole(n.id) {
		t.Errorf("it has the log %+v, want entry %d and no role in %+v", log, missed, w.raft.latest().Rows)
	}
}

// A follower sends an unsolicited Report at the start of a term, so it may never receive a Query.
func TestBypassedFollowerCountsAsCaughtUpUntilTermChanges(t *testing.T) {
	n := New(DefaultConfig(3, 1), nil, start)
	n.SetMap(inSync(1, 2, 3), start)
	n.Receive(1, 1, &Heartbeat{Version: 10, Sent: start}, start)
	bypass := func(version partition.RingVersion, term partition.Term) {
		m := inSync(1, 2, 3)
		m.Version = version
		row := &m.Rows[0]
		row.Epoch, row.Term, row.InSync = partition.Epoch(version), term, row.InSync[:2]
		n.SetMap(m, start)
	}

	bypass(11, 10)
	if !n.HasCaughtUp() {
		t.Error("it was in sync a moment ago, and has not caught up")
	}

	bypass(12, 12)
	if n.HasCaughtUp() {
		t.Error("it has caught up in a term of whose log it knows nothing")
	}
}

// Delaying a handover would keep a restarted node from becoming ready, since it must first lead its partitions again.
func TestTransferToBypassedNodeDelaysNoHandover(t *testing.T) {
	w := runningCluster(t, "---", 3)
	w.bypass(t, 3)
	w.chunkTime = time.Minute
	w.isolate(w.node(3), 10*time.Second)
	w.runFor(t, 12*time.Second)
	if w.node(1).core.replica(0).primary.progress(3).transfer == nil {
		t.Fatal("the bypassed node gets no transfer")
	}

	m := w.raft.next()
	m.Rows[0].Target = []partition.NodeID{2, 1, 3}
	w.raft.maps = append(w.raft.maps, m)
	w.runFor(t, 2*time.Second)

	if row := w.raft.latest().Rows[0]; row.Primary != 2 {
		t.Errorf("node 2 does not lead: %+v", row)
	}
}

func TestShutdownProceedsWhenBypassedNodeCannotCatchUp(t *testing.T) {
	w := runningCluster(t, "---", 3)
	w.bypass(t, 3)
	w.node(3).hungUntil = w.now + time.Hour
	w.runFor(t, 2*time.Second)
	n := w.node(2)
	n.dead = true // so that it is not started again

	n.stop(time.Minute)
	w.runFor(t, n.config().AckTimeout+time.Second)

	if n.core != nil {
		t.Errorf("the node still waits: %+v", w.raft.latest().Rows[0])
	}
}
