package simulation

import (
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// expectFenceToStopLeave lets n3 leave until its map satisfies reached. Then it rolls back the other nodes, and checks that
// n3 stays fenced with the replicas that it had.
func (ic *imageCluster) expectFenceToStopLeave(reached func(*partition.Map, partition.NodeID) bool) {
	c, others := ic.c, ic.except("n3")
	ic.form()
	restore := ic.takeImages(others...)
	c.awaitOneMap(ic.names)
	ic.commit("n1", 50)
	c.putAll("n1", ic.keys, "new")

	var leaving sync.WaitGroup
	defer leaving.Wait()
	ctx, cancel := timeout(10 * time.Second)
	defer cancel()
	leaver := c.node("n3")
	mbr := leaver.Membership()
	leaving.Go(func() { _ = leaver.Leave(ctx, false) }) // the leave continues after the call has failed
	_, err := mbr.Raft.WaitFor(ctx, func(m *partition.Map) bool { return reached(m, mbr.Record.Node) })
	harness.Must(c.t, err)

	heal := c.cutOff("n3", others...)
	ic.crash(others, ic.hangUp)
	restore()
	ic.openEach(others...)
	time.Sleep(8 * time.Second)
	before := ic.newKeysOf("n3")
	heal()

	time.Sleep(30 * time.Second) // a leave waits that long for the other nodes to forget the leaver
	if after := ic.newKeysOf("n3"); len(after) != len(before) {
		c.t.Errorf("the fenced node has the newest values of %v, want %v as before", after, before)
	}
	ic.expectFenced("n3")
}

func TestLeaveStopsIfNodeIsFencedWhileReplicasMove(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		ic.expectFenceToStopLeave(func(m *partition.Map, id partition.NodeID) bool { return !member.IsStaying(m, id) })
	})
}

func TestNewNodeJoinsAlthoughItsFirstContactIsFenced(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		ic.restoreFirstNode(0)
		heal := ic.c.cutOff("n1", "n2", "n3")
		ic.open("n1")
		ic.c.awaitReady(ic.c.node("n1"))
		heal()
		ic.expectFenced("n1")

		ic.c.awaitReady(ic.c.open("n4", withJoin("n1:1", "n2:1", "n3:1")))
		ic.c.expectAll(ic.keys, "new", "n4")
	})
}

func TestLeaveStopsIfNodeIsFencedAfterRemovalFromMap(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		ic.expectFenceToStopLeave(func(m *partition.Map, id partition.NodeID) bool { return !m.HasPeer(id) })
	})
}

// The leader's snapshot is older than the late node's in the first case, and newer in the second. In the third, the late
// node has no snapshot.
func TestUnrestoredNodeIsFencedWhenRestoredPeersHaveLongerLog(t *testing.T) {
	t.Parallel()
	for _, entries := range []struct{ lost, added int }{{entriesPerSnapshot, 290}, {entriesPerSnapshot, 700}, {3, 500}} {
		runWithImages(t, 3, func(ic *imageCluster) {
			ic.form()
			ic.restoreAllExcept(entries.lost, "n3")
			ic.openEach("n1", "n2")
			time.Sleep(10 * time.Second)
			ic.commit("n1", entries.added)

			ic.open("n3")
			ic.expectFenced("n3")
			if got := ic.newKeysOf("n3"); len(got) != len(ic.keys) {
				ic.c.t.Errorf("the fenced node has the newest values of %v, want %v", got, ic.keys)
			}
		})
	}
}
