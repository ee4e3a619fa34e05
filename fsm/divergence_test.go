package fsm

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// detectedWithin covers the longest pause between comparisons, and two comparisons that wait for an unreachable node.
const detectedWithin = maxCompareInterval + 3*callTimeout

// runIdleCluster runs f in simulated time, with three nodes that have applied the same entries. Node 1 is the leader.
func runIdleCluster(t *testing.T, f func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		time.Sleep(detectedWithin)
		f(t, c)
	})
}

// flipChecksums makes the node's digest conflict with all others until it applies another entry. A second call undoes that.
func flipChecksums(r *Raft) {
	r.machine.mu.Lock()
	defer r.machine.mu.Unlock()
	for i := range r.machine.checksums {
		r.machine.checksums[i].Sum ^= 1
	}
}

// outvote returns just after the first comparison in which a majority contradicts the node.
func (c *cluster) outvote(r *Raft) {
	c.t.Helper()
	flipChecksums(r)
	c.eventually(detectedWithin, "outvoted", func() bool { return r.Divergence().Outvoted })
}

func (c *cluster) commitEntries(via *Raft, count int) {
	c.t.Helper()
	for range count {
		if err := via.CloseTimestamp(c.ctx(10*time.Second), via.Map().Timestamp+1); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *cluster) expectNoDivergence() {
	c.t.Helper()
	for id, r := range c.up {
		if found := r.Divergence(); found.Outvoted || found.Fenced || len(found.Peers) > 0 {
			c.t.Errorf("node %v: got %+v, want no divergence", id, found)
		}
	}
}

// offerSnapshot returns the result of the follower's check of a snapshot of the leader's state, said to end at index.
func offerSnapshot(follower, leader *Raft, from partition.NodeID, index uint64) error {
	request := &raft.InstallSnapshotRequest{ID: []byte(serverID(from)), LastLogIndex: index}
	return follower.guard.CheckSnapshot(request, seal(&State{Map: leader.Map()}))
}

func TestNodeIsNotFencedForTransientChecksumMismatch(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		for range 2 {
			c.outvote(c.up[3])
			flipChecksums(c.up[3])
			time.Sleep(detectedWithin)
			c.expectNoDivergence()
		}
	})
}

func TestNodeThatDivergedFromMajorityRejectsEntriesAndSnapshots(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		leader, outvoted := c.up[1], c.up[3]
		c.outvote(outvoted)
		before := outvoted.raft.LastIndex()

		c.commitEntries(leader, 1)
		synctest.Wait()
		if got := outvoted.raft.LastIndex(); got != before {
			t.Errorf("last index: got %d, want %d as before", got, before)
		}

		// The snapshot is too far ahead to compare, and node 9 is not known to have diverged.
		if err := offerSnapshot(outvoted, leader, 9, before+1000); !errors.Is(err, errDiverged) {
			t.Errorf("snapshot: got %v, want %v", err, errDiverged)
		}
	})
}

func TestNodeRejectsSnapshotOfDivergedPeer(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		c.outvote(c.up[3])
		c.eventually(detectedWithin, "reported", func() bool { return len(c.up[2].Divergence().Peers) > 0 })

		for from, want := range map[partition.NodeID]error{1: nil, 3: errDiverged} {
			if err := offerSnapshot(c.up[2], c.up[from], from, 1000); !errors.Is(err, want) {
				t.Errorf("snapshot of node %v: got %v, want %v", from, err, want)
			}
		}
	})
}

func TestOutvotedLeaderIsFencedAndReplaced(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		c.outvote(c.up[1])
		time.Sleep(detectedWithin)

		for id, r := range c.up {
			if got, want := r.Divergence().Fenced, id == 1; got != want {
				t.Errorf("node %v: fenced is %t, want %t", id, got, want)
			}
		}
		c.commitEntries(c.up[2], 1)
	})
}

// A fenced node's map could wrongly tell the caller that it was removed.
func TestFencedNodeRejectsMembershipQueries(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		c.outvote(c.up[3])
		time.Sleep(detectedWithin)

		if got, err := c.up[1].Ask(c.ctx(time.Second), 3, 1); err == nil {
			t.Errorf("got %+v, want an error", got)
		}
	})
}

func TestFencedNodeIsStillReportedAsDivergedAfterItStops(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		c.outvote(c.up[3])
		time.Sleep(detectedWithin)
		c.stop(3)
		time.Sleep(detectedWithin)

		if got, want := c.up[1].Divergence().Peers[3], (DivergedPeer{Name: "n3", Fenced: true}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestLaggingNodeIsNotReportedWhenItCatchesUpFromSnapshot(t *testing.T) {
	runIdleCluster(t, func(t *testing.T, c *cluster) {
		c.stop(3)
		c.commitEntries(c.up[1], 4*trailingLogs)
		c.restart(2)
		c.start(3, nil)

		for range detectedWithin / minCompareInterval {
			time.Sleep(minCompareInterval)
			c.expectNoDivergence()
		}
		c.requireConverged()
	})
}

// The restored nodes send no digests here, like releases up to 0.24.0, so the newest node cannot fence itself.
func TestRestartedNodeKeepsAppliedEntriesThatTheLeaderLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.stop(2)
		imageIndex := c.up[1].Status().LastIndex
		if err := c.up[3].CloseTimestamp(c.ctx(time.Minute), 1000); err != nil {
			t.Fatal(err)
		}
		applied := c.up[3].Map().Version
		c.stop(1)
		c.stop(3)

		if err := c.stores[1].DeleteRange(imageIndex+1, imageIndex+1); err != nil {
			t.Fatal(err)
		}
		c.callsCut = 3
		c.start(1, nil)
		if err := c.start(2, nil).Up(c.ctx(time.Minute)); err != nil {
			t.Fatal(err)
		}

		for range 2 {
			newest := c.start(3, func(cfg *Config) { cfg.AppliedVersion = applied })
			c.eventually(20*time.Second, "a reported divergence", func() bool { return len(newest.Divergence().Peers) > 0 })
			if stored, err := newest.Inspect(); err != nil || stored.Map.Timestamp != 1000 {
				t.Errorf("stored map: got %+v, %v; want the timestamp 1000", stored.Map, err)
			}
			c.stop(3)
		}
	})
}
