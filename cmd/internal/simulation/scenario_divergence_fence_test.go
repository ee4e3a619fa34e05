package simulation

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
	"pipelinedht/transport"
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

// Without a snapshot, only the terms in the node's replicas show which Raft entries it had applied. Under the leader's
// log those terms could repeat, and the node's writes would be discarded.
func TestNodeIsFencedWhenLeaderReplacesItsAppliedEntries(t *testing.T) {
	t.Parallel()
	for _, leadersEntries := range []int{0, 40} {
		runWithImages(t, 3, func(ic *imageCluster) {
			ic.form()
			ic.restoreAllExcept(3, "n3")
			for range 3 { // each election raises the term, so that n3's log cannot win
				ic.openEach("n1", "n2")
				time.Sleep(4 * time.Second)
				ic.crash([]string{"n1", "n2"}, ic.hangUp)
			}
			ic.openEach("n1", "n2")
			time.Sleep(4 * time.Second)
			ic.commit("n1", leadersEntries)

			ic.open("n3")
			before := ic.c.digestReplicas("n3")
			ic.expectFenced("n3")
			if after := ic.c.digestReplicas("n3"); !maps.Equal(before, after) {
				ic.c.t.Errorf("replicas of the fenced node: got %v, want %v as before", after, before)
			}
		})
	}
}

func TestUpToDateMinorityIsFencedWhenStaleNodesFormQuorum(t *testing.T) {
	t.Parallel()
	runWithImages(t, 5, func(ic *imageCluster) {
		ic.form()
		ic.restoreBesideLaggingMinority(entriesPerSnapshot)
		ic.startNewestLate()
		ic.expectFenced("n4", "n5")
	})
}

func TestDivergedNonVoterIsFenced(t *testing.T) {
	t.Parallel()
	runWithImages(t, 4, func(ic *imageCluster) {
		ic.form()
		nonVoter := slices.DeleteFunc(slices.Clone(ic.names), ic.isVoter)
		ic.restoreAllExcept(entriesPerSnapshot, nonVoter...)
		ic.startNewestLate()
		ic.expectFenced(nonVoter...)
	})
}

func TestNodeIsFencedWhenPeersAreRolledBackToBeforeItJoined(t *testing.T) {
	t.Parallel()
	runWithImages(t, 3, func(ic *imageCluster) {
		ic.c.join("n2", "n1")
		time.Sleep(3 * time.Second) // for the leader to promote n2
		restore := ic.takeImages("n1", "n2")
		ic.c.join("n3", "n1")
		ic.crash(ic.names, ic.hangUp)
		restore()

		ic.openEach("n1", "n2")
		ic.c.awaitReady(ic.c.node("n1"))
		ic.commit("n1", 50)
		ic.open("n3")
		ic.expectFenced("n3")
	})
}

func (ic *imageCluster) isVoter(name string) bool {
	mbr := ic.c.node(name).Membership()
	return slices.Contains(mbr.Raft.Status().Voters, mbr.Record.Node)
}

// A node is outvoted for a moment before it is fenced. The replicas log each malformed message, so the log shows whether
// messages still reach them.
func TestOutvotedNodeDropsReplicaMessages(t *testing.T) {
	t.Parallel()
	runWithImages(t, 5, func(ic *imageCluster) {
		c, majority := ic.c, ic.except("n4", "n5")
		var log logBuffer
		ic.crash([]string{"n4"}, ic.hangUp)
		ic.open("n4", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.awaitReady(c.node("n4"))
		ic.form()
		restore := ic.takeImages(majority...)
		c.awaitOneMap(ic.names)
		ic.commit("n1", 50)

		mbr, n5 := c.node("n4").Membership(), c.node("n5").Membership().Record
		heal := c.cutOff("n4", majority...)
		ic.crash(ic.except("n4"), ic.hangUp)
		restore()
		ic.openEach(majority...)
		time.Sleep(8 * time.Second)

		sender := c.newRoguePeer("n4", transport.Identity{Cluster: n5.Cluster, Node: n5.Node, Incarnation: n5.Incarnation, Address: "n5:1"})
		defer sender.Close()
		expectDelivered := func(want int) {
			c.t.Helper()
			sender.Send(mbr.Record.Node, partition.Control, []byte("\xff"))
			time.Sleep(time.Millisecond)
			if got := strings.Count(log.read(), "lane=control bytes=1 "); got != want || mbr.IsFenced() {
				c.t.Errorf("the replicas got %d messages with %+v, want %d before the fence", got, mbr.Raft.Divergence(), want)
			}
		}
		expectDelivered(1)

		for _, name := range majority { // so that the second comparison, which fences n4, takes some time
			defer c.net.delay(name+":1", "n4:1", 200*time.Millisecond)()
		}
		heal()
		for healed := time.Now(); !mbr.Raft.Divergence().Outvoted && time.Since(healed) < reportedWithin; {
			time.Sleep(time.Millisecond)
		}
		expectDelivered(1)
	})
}
