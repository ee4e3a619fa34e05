//go:build soak

package simulation

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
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

// In any scenario and start order, the cluster ends with one map or reports the divergence, and some node still has each of
// the newest writes.
func TestNodesRestoredAtRandomConvergeOrReportDivergence(t *testing.T) {
	first := soak.Seed(t)
	for i := range uint64(*worldsFlag) {
		r := rand.New(rand.NewPCG(first+i, 0))
		nodes, scenario, entries := oneOf(r, 2, 3, 3, 4, 5), r.IntN(3), oneOf(r, 3, entriesPerSnapshot, 2*entriesPerSnapshot)
		t.Run(fmt.Sprintf("seed %d, %d nodes, scenario %d, %d entries", first+i, nodes, scenario, entries), func(t *testing.T) {
			runWithImages(t, nodes, func(ic *imageCluster) {
				switch scenario {
				case 0:
					ic.form()
					ic.restoreAllExcept(entries, oneOf(r, ic.names...))
				case 1:
					ic.form()
					ic.restoreBesideLaggingMinority(entries)
				default:
					ic.restoreFirstNode(entries)
					ic.crash(ic.newest, ic.hangUp)
				}

				var keys []string
				for _, name := range shuffled(r, ic.names) {
					time.Sleep(oneOf(r, 0, time.Second, 4*time.Second, 15*time.Second))
					ic.open(name)
					keys = append(keys, ic.newKeysOf(name)...)
				}
				time.Sleep(reportedWithin)
				ic.expectOneMapOrReport(keys)
			})
		})
	}
}

func (ic *imageCluster) expectOneMapOrReport(newKeys []string) {
	t := ic.c.t
	if unreported := ic.checkReported(); unreported != nil {
		ic.c.eventually(time.Minute, "one map", func() error {
			if err := ic.checkOneMap(); err != nil {
				return errors.Join(err, unreported)
			}
			return nil
		})
		note(t, "one map")
		time.Sleep(10 * time.Second)
		ic.c.expectAll(newKeys, "new", "n1")
		return
	}

	note(t, "diverged: %v", ic.c.status("n2").Diverged)
	time.Sleep(30 * time.Second)
	var stored []string
	for _, name := range ic.names {
		stored = append(stored, ic.newKeysOf(name)...)
	}
	for _, key := range newKeys {
		if !slices.Contains(stored, key) {
			t.Errorf("no node has the newest value of %s any more", key)
		}
	}
}

// checkOneMap returns nil if all nodes are ready, and have equal maps.
func (ic *imageCluster) checkOneMap() error {
	for _, name := range ic.names {
		n := ic.c.node(name)
		if err := n.Ready(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if !reflect.DeepEqual(n.Ring(), ic.c.node("n1").Ring()) {
			return fmt.Errorf("%s and n1 have different maps", name)
		}
	}
	return nil
}

func (ic *imageCluster) isVoter(name string) bool {
	mbr := ic.c.node(name).Membership()
	return slices.Contains(mbr.Raft.Status().Voters, mbr.Record.Node)
}
