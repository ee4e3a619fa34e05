package fsm

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

func TestLeadershipHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		start := time.Now()
		if err := old.handOver(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.eventually(time.Second, "another leader", func() bool { return c.leader() != old })
		t.Logf("handed over in %v", time.Since(start))
		if err := old.handOver(c.ctx(time.Second)); err != nil {
			t.Fatalf("on a node that does not lead: %v", err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		if err := c.up[1].handOver(c.ctx(10 * time.Second)); !errors.Is(err, ErrNoSuccessor) {
			t.Fatalf("alone: %v", err)
		}
	})
}

func TestClusterKeepsQuorumWhenOneOfTwoVotersStopsGracefully(t *testing.T) {
	for _, leads := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 2)
			stopper, survivor := c.up[1], c.up[2]
			if (stopper == c.leader()) != leads {
				stopper, survivor = survivor, stopper
			}

			if err := stopper.Withdraw(c.ctx(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if s := stopper.Status(); !slices.Equal(s.Voters, ids{survivor.cfg.Self}) {
				t.Fatalf("voters %v", s.Voters)
			}

			gone := stopper.cfg.Self
			c.stop(gone)
			if err := survivor.Propose(c.ctx(10*time.Second), &AbortJoin{5}); err != nil {
				t.Fatalf("the other alone: %v", err)
			}
			if _, ok := survivor.Map().Peer(gone); !ok {
				t.Fatal("the node that withdrew is no longer a peer")
			}

			if err := c.start(gone, nil).Up(c.ctx(20 * time.Second)); err != nil {
				t.Fatal(err)
			}
			c.eventually(10*time.Second, "two voters again", func() bool { return len(survivor.Status().Voters) == 2 })
		})
	}
}

// A node that stops just after its join is not a voter yet. It must not be promoted, because the other node would then
// have no quorum without it.
func TestStoppingJoinerIsNotPromotedToVoter(t *testing.T) {
	for _, delay := range []time.Duration{0, 100, 200, 300, 400} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 1)
			stopper := c.join(c.up[1], 2)
			time.Sleep(delay * time.Millisecond)
			if err := stopper.Withdraw(c.ctx(3 * time.Second)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(500 * time.Millisecond)
			c.stop(2)
			if err := c.up[1].Propose(c.ctx(10*time.Second), &AbortJoin{5}); err != nil {
				t.Errorf("%d ms after the join: the other alone: %v", delay, err)
			}
		})
	}
}

func TestLeaderOfThreeVotersHandsOverBeforeStopping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		if err := old.Withdraw(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if c.leader() == old {
			t.Fatal("it still leads")
		}
		c.stop(old.cfg.Self)
		for _, r := range c.up {
			if err := r.Propose(c.ctx(10*time.Second), &peerUp{Address: "new:1"}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestSlowLeaderStaysIfEveryQuorumNeedsIt(t *testing.T) {
	for nodes, wantStays := range map[int]bool{2: true, 3: false} {
		synctest.Test(t, func(t *testing.T) {
			leader := startCluster(t, nodes).leader()

			leader.StepAside(map[partition.NodeID]health.Reason{leader.cfg.Self: health.SlowDisk})
			time.Sleep(time.Second)

			if leader.isLeader() != wantStays {
				t.Errorf("of %d nodes, it still leads: %v", nodes, leader.isLeader())
			}
		})
	}
}
