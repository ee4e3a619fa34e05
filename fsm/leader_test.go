package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
)

func TestSevenNodesConvergeWithFiveVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 7)
		c.settle()
		c.requireConverged()
		m := c.up[7].Map()
		if len(m.Peers) != 7 || m.WantedReplicas() != 3 {
			t.Fatalf("%+v", m.Peers)
		}
		for i, row := range m.Rows {
			if row.MinInSync != 2 || len(row.InSync) != 3 {
				t.Fatalf("partition %d: %+v", i, row)
			}
		}
	})
}

func TestLeavingLeaderIsRemovedOnceItsReplicasHaveMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4)
		c.settle()
		old := c.leader()
		id := old.cfg.Self
		if old.Dropped(c.ctx(time.Second), old.Map().Peers) {
			t.Fatal("dropped beforehand")
		}

		if err := old.Propose(c.ctx(10*time.Second), &RemovePeer{ID: id}); err != nil {
			t.Fatal(err)
		}
		c.eventually(10*time.Second, "another leader", func() bool { return c.leader() != old })
		if old.Dropped(c.ctx(time.Second), old.Map().Peers) {
			t.Fatal("dropped while it has replicas")
		}

		c.settle()
		c.eventually(10*time.Second, "the leaver is out of Raft's configuration", func() bool {
			l := c.leader()
			s, err := old.Ask(c.ctx(time.Second), l.cfg.Self, id)
			return err == nil && s.Gone && !s.Peer && !s.Server
		})
		if !old.Dropped(c.ctx(10*time.Second), old.Map().Peers) {
			t.Fatal("the leaver does not learn that it is dropped")
		}

		c.stop(id)
		c.requireConverged()
		for _, r := range c.up {
			if r.Map().HasReplicas(id) || len(r.Map().Peers) != 3 {
				t.Fatalf("%+v", r.Map().Peers)
			}
		}
		c.eventually(10*time.Second, "three voters", func() bool { return len(c.leader().Status().Voters) == 3 })
	})
}

func TestNodesLeaveUntilOneIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4)
		c.settle()
		for len(c.up) > 1 {
			leaver := c.leader()
			id := leaver.cfg.Self
			if err := leaver.handOver(c.ctx(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if err := leaver.Propose(c.ctx(10*time.Second), &RemovePeer{ID: id}); err != nil {
				t.Fatal(err)
			}

			c.settle()
			c.eventually(10*time.Second, "dropped", func() bool { return leaver.Dropped(c.ctx(time.Second), leaver.Map().Peers) })
			c.eventually(10*time.Second, "no server any more", func() bool { return !c.leader().membership(id).Server })
			c.stop(id)
		}

		last := c.leader()
		if err := last.Propose(c.ctx(10*time.Second), &RemovePeer{ID: last.cfg.Self}); !errors.Is(err, ErrLastPeer) {
			t.Fatalf("the last one: %v", err)
		}
		if err := last.Propose(c.ctx(10*time.Second), &Departing{5}); err != nil {
			t.Fatalf("the last one: %v", err)
		}

		for i, row := range last.Map().Rows {
			if row.MinInSync != 1 || len(row.InSync) != 1 || len(row.Target) != 1 {
				t.Fatalf("partition %d: %+v", i, row)
			}
		}
	})
}

func TestVotersAreReplacedAsTheyDie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 7)
		for range 4 { // one at a time, so that a quorum survives
			for _, id := range c.up[7].Status().Voters {
				if id != 7 && c.up[id] != nil {
					c.stop(id)
					break
				}
			}
			time.Sleep(20 * time.Second)
			if err := c.up[7].Propose(c.ctx(20*time.Second), &AbortJoin{uint64(len(c.up))}); err != nil {
				t.Fatalf("with %d nodes left, voters %v: %v", len(c.up), c.up[7].Status().Voters, err)
			}
		}
		t.Logf("left: %+v", c.up[7].Status())
	})
}

// serveHeartbeatsOnly fakes a new node that responds to Raft's heartbeats, but accepts no entries.
func (c *cluster) serveHeartbeatsOnly(id partition.NodeID) {
	transport := raft.NewNetworkTransport(c.net.ListenRaft(address(id)), 1, time.Second, c.t.Output())
	done := make(chan struct{})
	var responder sync.WaitGroup
	responder.Go(func() {
		for {
			select {
			case call := <-transport.Consumer():
				if a, ok := call.Command.(*raft.AppendEntriesRequest); ok && len(a.Entries) == 0 {
					call.Respond(&raft.AppendEntriesResponse{Term: a.Term, Success: a.PrevLogEntry == 0}, nil)
				} else {
					call.Respond(nil, pipenet.ErrCut)
				}
			case <-done:
				return
			}
		}
	})
	c.t.Cleanup(func() {
		close(done)
		responder.Wait()
		if err := transport.Close(); err != nil {
			c.t.Error(err)
		}
	})
}

// A joiner may return to its old cluster as long as its log is empty. If it were a voter by then, the others would have
// no quorum.
func TestJoinerWithEmptyLogIsNotPromoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		first := c.up[1]
		c.serveHeartbeatsOnly(2)
		if err := first.Propose(c.ctx(time.Second), &AddPeer{ID: 2, Name: "n2", Address: "host2:1", JoinID: 1002}); err != nil {
			t.Fatal(err)
		}
		c.eventually(5*time.Second, "the joiner is heard", func() bool {
			at, _ := first.lastReply(2)
			return !at.IsZero()
		})
		time.Sleep(4 * leaderTickInterval)
		if err := first.Propose(c.ctx(5*time.Second), &AbortJoin{7}); err != nil {
			t.Errorf("%v; voters %v", err, first.Status().Voters)
		}
	})
}

// hashicorp/raft itself would send a non-voter as many heartbeats as a voter.
func TestNonvoterGetsFewerHeartbeats(t *testing.T) {
	inAMinute := func(nodes int) (writes int64) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, nodes)
			c.settle()
			time.Sleep(time.Second)
			var n atomic.Int64
			c.net.Slow(func() time.Duration { n.Add(1); return 0 })
			time.Sleep(time.Minute)
			writes = n.Load()
		})
		return writes
	}
	voters := inAMinute(3)
	if more := inAMinute(4) - voters; more > voters/2/2 {
		t.Errorf("in a minute a non-voter costs %d writes, a voter %d", more, voters/2)
	}
}

// A slow link and the heartbeat interval use up most of the leader's lease. A non-voter gets fewer heartbeats, and must
// not lose its leader either.
func TestLeaderKeepsLeaseOverSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4)
		leader := c.leader()
		term := leader.raft.CurrentTerm()

		// The round trip plus the longest heartbeat interval is just below the lease.
		const slowest = (leaderLeaseTimeout - 2*heartbeatTimeout/10) / 2
		random := rand.New(rand.NewPCG(1, 2))
		c.net.Slow(func() time.Duration { return slowest - time.Duration(random.Int64N(int64(slowest/3))) })
		defer func() {
			c.net.Slow(nil)
			time.Sleep(slowest) // until the messages in flight have arrived
		}()

		changed := c.up[leader.Status().Nonvoters[0]].leaderChanged.Next()
		time.Sleep(5 * time.Minute)

		select {
		case <-changed:
			t.Error("a non-voter has forgotten its leader")
		default:
		}
		for id, r := range c.up {
			if now := r.raft.CurrentTerm(); now != term {
				t.Errorf("node %v: Raft's term: got %d, want %d", id, now, term)
			}
		}
		if s := leader.Status().State; s != "leader" {
			t.Errorf("the leader is a %s now", s)
		}
	})
}

// However many commands are in flight, no node waits for commitTimeout to learn that the last one is committed.
func TestFollowersLearnCommitIndexAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4)
		delays := rand.New(rand.NewPCG(1, 2))
		c.net.Slow(func() time.Duration { return time.Duration(delays.IntN(5)) * time.Millisecond })
		for round := range 100 {
			var proposals sync.WaitGroup
			for _, r := range c.up {
				proposals.Go(func() {
					for range round % 4 {
						// An invalid change takes a log entry like any other.
						if err := r.ChangeReplicas(c.ctx(time.Second), []partition.Change{{Primary: 1}}); err != nil {
							t.Errorf("round %d: %v", round, err)
						}
					}
				})
			}
			proposals.Wait()
			c.eventually(commitTimeout/5, fmt.Sprint("the same state on all nodes in round ", round), c.converged)
		}
		c.net.Slow(nil)
		time.Sleep(time.Second) // until nothing is in flight
	})
}
