package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/tests/pipenet"
)

func TestSevenNodesHaveFiveVotersAndOneMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 7)
		c.settle()
		c.together()
		m := c.up[7].Map()
		if len(m.Peers) != 7 || m.WantedCopies() != 3 {
			t.Fatalf("%+v", m.Peers)
		}
		for i, row := range m.Table {
			if row.MinInSync != 2 || len(row.InSync) != 3 {
				t.Fatalf("partition %d: %+v", i, row)
			}
		}
	})
}

func TestTheLeaderLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 4)
		c.settle()
		old := c.leader()
		id := old.cfg.Self
		if old.Dropped(c.ctx(time.Second), old.Map().Peers) {
			t.Fatal("dropped beforehand")
		}
		if err := old.Propose(c.ctx(10*time.Second), &RemovePeer{id}); err != nil {
			t.Fatal(err)
		}
		c.within(10*time.Second, "another leader", func() bool { return c.leader() != old })
		if old.Dropped(c.ctx(time.Second), old.Map().Peers) {
			t.Fatal("dropped while it has copies")
		}
		c.settle()
		c.within(10*time.Second, "the leaver is out of Raft's configuration", func() bool {
			l := c.leader()
			s, err := old.Ask(c.ctx(time.Second), l.cfg.Self, id)
			return err == nil && s.Gone && !s.Peer && !s.Server
		})
		if !old.Dropped(c.ctx(10*time.Second), old.Map().Peers) {
			t.Fatal("the leaver does not learn that it is dropped")
		}
		c.stop(id)
		c.together()
		for _, r := range c.up {
			if r.Map().HasCopies(id) || len(r.Map().Peers) != 3 {
				t.Fatalf("%+v", r.Map().Peers)
			}
		}
		c.within(10*time.Second, "three voters", func() bool { return len(c.leader().Status().Voters) == 3 })
	})
}

func TestNodesLeaveUntilOneIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 4)
		c.settle()
		for len(c.up) > 1 {
			leaver := c.leader()
			id := leaver.cfg.Self
			if err := leaver.handOver(c.ctx(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if err := leaver.Propose(c.ctx(10*time.Second), &RemovePeer{id}); err != nil {
				t.Fatal(err)
			}
			c.settle()
			c.within(10*time.Second, "dropped", func() bool { return leaver.Dropped(c.ctx(time.Second), leaver.Map().Peers) })
			c.within(10*time.Second, "no server any more", func() bool { return !c.leader().membership(id).Server })
			c.stop(id)
		}
		last := c.leader()
		if err := last.Propose(c.ctx(10*time.Second), &RemovePeer{last.cfg.Self}); !errors.Is(err, ErrLastPeer) {
			t.Fatalf("the last one: %v", err)
		}
		if err := last.Propose(c.ctx(10*time.Second), &Departing{5}); err != nil {
			t.Fatalf("the last one: %v", err)
		}
		for i, row := range last.Map().Table {
			if row.MinInSync != 1 || len(row.InSync) != 1 || len(row.Target) != 1 {
				t.Fatalf("partition %d: %+v", i, row)
			}
		}
	})
}

func TestSilentPeersAreReplacedAndComeBack(t *testing.T) {
	for _, votes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := grown(t, 6)
			c.settle()
			watcher := c.leader()
			silent := watcher.Status().Nonvoters[0]
			if votes {
				silent = watcher.successors()[0]
			}
			state := func() partition.PeerState { p, _ := watcher.Map().Peer(silent); return p.State }
			began := time.Now()
			c.isolate(silent, true)
			c.within(30*time.Second, "down", func() bool { return state() == partition.Down })
			down := time.Since(began)
			if down < health.DownTimeout-leaderLease || down > health.DownTimeout+2*dutyEvery { // the proposal takes its time, too
				t.Errorf("down after %v", down)
			}
			c.within(2*time.Minute, "replaced", func() bool { return state() == partition.Replaced })
			if d := time.Since(began); d < time.Minute-time.Second || d > time.Minute+2*time.Second {
				t.Errorf("replaced after %v", d)
			}
			c.isolate(silent, false)
			began = time.Now()
			c.within(30*time.Second, "back", func() bool { return state() == partition.Active })
			t.Logf("votes: %v; down after %v, back after %v", votes, down, time.Since(began))
			c.together()
			c.settle()
		})
	}
}

// A leader that was stopped for some time wakes up with the others silent for that long, and says so of the
// node that leads by now, before it steps down.
func TestALeaderThatIsSaidToBeDownSaysThatItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
		leader := c.leader().cfg.Self
		other := c.up[leader%3+1]
		if err := other.Propose(c.ctx(time.Second), &peerState{leader, 1, peerDown}); err != nil {
			t.Fatal(err)
		}
		var refused Refusal // the leader was faster
		if err := other.Propose(c.ctx(time.Second), &peerState{leader, 1, peerReplaced}); err != nil && !errors.As(err, &refused) {
			t.Fatal(err)
		}
		c.within(10*time.Second, "the leader is back", func() bool {
			p, _ := c.up[leader].Map().Peer(leader)
			return p.State == partition.Active
		})
	})
}

// TestAPeerIsBackAfterALeaderChange holds that the word of an earlier leader does not stick.
func TestAPeerIsBackAfterALeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
		id := partition.NodeID(3)
		if c.leader().cfg.Self == id {
			id = 2
		}
		if err := c.up[1].Propose(c.ctx(time.Second), &peerState{id, 1, peerDown}); err != nil {
			t.Fatal(err)
		}
		if err := c.leader().handOver(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.within(5*time.Second, "active", func() bool { p, _ := c.up[1].Map().Peer(id); return p.State == partition.Active })
	})
}

func TestAPeerThatNeverCameUpIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
		if err := c.up[2].Propose(c.ctx(10*time.Second), &AddPeer{ID: 9, Name: "n9", Address: "host9:1", JoinID: 99}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Second)
		if p, ok := c.up[2].Map().Peer(9); !ok || p.State == partition.Leaving {
			t.Fatalf("too soon: %v %+v", ok, p)
		}
		c.within(30*time.Second, "removed", func() bool { _, ok := c.up[2].Map().Peer(9); return !ok })
		if err := c.up[2].Propose(c.ctx(10*time.Second), &AddPeer{ID: 9, Name: "n9", Address: "host9:1", JoinID: 99}); !errors.Is(err, ErrBarred) {
			t.Fatalf("added again: %v", err)
		}
	})
}

func TestVotersAreReplacedAsTheyDie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 7)
		for range 4 { // one after the other, as long as a majority lives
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

// deafen has a node that is not there answer Raft's heartbeats as one that is new and takes no entries.
func (c *cluster) deafen(id partition.NodeID) {
	transport := raft.NewNetworkTransport(c.net.Listen(address(id)), 1, time.Second, c.t.Output())
	done := make(chan struct{})
	var answering sync.WaitGroup
	answering.Go(func() {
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
		answering.Wait()
		if err := transport.Close(); err != nil {
			c.t.Error(err)
		}
	})
}

// A joiner goes back to where it was as long as it has no entry of the log. It may not vote before: the
// others would need it.
func TestWhoHasNoEntryYetDoesNotVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 1)
		first := c.up[1]
		c.deafen(2)
		if err := first.Propose(c.ctx(time.Second), &AddPeer{ID: 2, Name: "n2", Address: "host2:1", JoinID: 1002}); err != nil {
			t.Fatal(err)
		}
		c.within(5*time.Second, "the joiner is heard", func() bool {
			at, _ := first.lastReply(2)
			return !at.IsZero()
		})
		time.Sleep(4 * dutyEvery)
		if err := first.Propose(c.ctx(5*time.Second), &AbortJoin{7}); err != nil {
			t.Errorf("%v; voters %v", err, first.Status().Voters)
		}
	})
}

// A node that was restarted while the others ran leads soon after: a peer that it never heard is not just
// starting, too.
func TestALeaderThatCameBackKnowsWhoIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
		old := c.leader()
		next, silent := old.cfg.Self%3+1, (old.cfg.Self+1)%3+1
		c.stop(next)
		if err := c.start(next, nil).Up(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.isolate(silent, true)
		old.raft.HandOver(serverID(next))
		c.within(2*time.Second, "the one that came back leads", func() bool { return c.leader() == c.up[next] })
		began := time.Now()
		c.within(health.StartGrace, "down", func() bool { p, _ := old.Map().Peer(silent); return p.State == partition.Down })
		if took := time.Since(began); took > health.DownTimeout+time.Second {
			t.Errorf("down after %v of a new reign, want %v", took, health.DownTimeout)
		}
	})
}

// Raft itself sends a node without a vote as many heartbeats as a voter.
func TestANodeWithoutAVoteGetsFewerHeartbeats(t *testing.T) {
	inAMinute := func(nodes int) (writes int64) {
		synctest.Test(t, func(t *testing.T) {
			c := grown(t, nodes)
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
		t.Errorf("in a minute a node without a vote costs %d writes, a voter %d", more, voters/2)
	}
}

// A slow link and the pauses between heartbeats leave little of the leader's lease. A server without a vote
// gets fewer heartbeats, and must not forget who leads either.
func TestALeaderKeepsItsLeaseOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 4)
		leader := c.leader()
		term := leader.raft.CurrentTerm()
		// There and back, and the longest pause: just below the lease.
		const slowest = (leaderLease - 2*heartbeatTimeout/10) / 2
		random := rand.New(rand.NewPCG(1, 2))
		c.net.Slow(func() time.Duration { return slowest - time.Duration(random.Int64N(int64(slowest/3))) })
		defer func() {
			c.net.Slow(nil)
			time.Sleep(slowest) // what is on its way arrives
		}()
		changed := c.up[leader.Status().Nonvoters[0]].leaders.Next()
		time.Sleep(5 * time.Minute)
		select {
		case <-changed:
			t.Error("a server without a vote has forgotten its leader")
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

// However many commands are under way, nobody waits for commitTimeout to hear that the last of them is
// committed.
func TestFollowersHearAtOnceOfWhatIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 4)
		delays := rand.New(rand.NewPCG(1, 2))
		c.net.Slow(func() time.Duration { return time.Duration(delays.IntN(5)) * time.Millisecond })
		for round := range 100 {
			var proposals sync.WaitGroup
			for _, r := range c.up {
				proposals.Go(func() {
					for range round % 4 {
						// One that is refused is in the log like any other.
						if err := r.ChangeCopies(c.ctx(time.Second), []partition.Change{{Primary: 1}}); err != nil {
							t.Errorf("round %d: %v", round, err)
						}
					}
				})
			}
			proposals.Wait()
			c.within(commitTimeout/5, fmt.Sprint("the same state on all nodes in round ", round), c.agree)
		}
		c.net.Slow(nil)
		time.Sleep(time.Second) // until nothing is on its way any more
	})
}

func TestTheLeaderHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
		old := c.leader()
		began := time.Now()
		if err := old.handOver(c.ctx(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		c.within(time.Second, "another leader", func() bool { return c.leader() != old })
		t.Logf("handed over in %v", time.Since(began))
		if err := old.handOver(c.ctx(time.Second)); err != nil {
			t.Fatalf("by one who does not lead: %v", err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 1)
		if err := c.up[1].handOver(c.ctx(10 * time.Second)); !errors.Is(err, ErrNoSuccessor) {
			t.Fatalf("alone: %v", err)
		}
	})
}

func TestOfTwoVotersOneWithdraws(t *testing.T) {
	for _, leads := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := grown(t, 2)
			goes, stays := c.up[1], c.up[2]
			if (goes == c.leader()) != leads {
				goes, stays = stays, goes
			}
			if err := goes.Withdraw(c.ctx(10 * time.Second)); err != nil {
				t.Fatal(err)
			}
			if s := goes.Status(); !slices.Equal(s.Voters, ids{stays.cfg.Self}) {
				t.Fatalf("voters %v", s.Voters)
			}
			gone := goes.cfg.Self
			c.stop(gone)
			if err := stays.Propose(c.ctx(10*time.Second), &AbortJoin{5}); err != nil {
				t.Fatalf("the other alone: %v", err)
			}
			if _, ok := stays.Map().Peer(gone); !ok {
				t.Fatal("who withdrew is no peer any more")
			}
			if err := c.start(gone, nil).Up(c.ctx(20 * time.Second)); err != nil {
				t.Fatal(err)
			}
			c.within(10*time.Second, "two voters again", func() bool { return len(stays.Status().Voters) == 2 })
		})
	}
}

// A node that stops just after it has joined does not vote yet, and is not to be given a vote while it says
// that it stops: the other would need it for ever.
func TestOneWhoWithdrawsBeforeItVotesIsNotPromoted(t *testing.T) {
	for _, late := range []time.Duration{0, 100, 200, 300, 400} {
		synctest.Test(t, func(t *testing.T) {
			c := grown(t, 1)
			goes := c.join(c.up[1], 2)
			time.Sleep(late * time.Millisecond)
			if err := goes.Withdraw(c.ctx(3 * time.Second)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(500 * time.Millisecond)
			c.stop(2)
			if err := c.up[1].Propose(c.ctx(10*time.Second), &AbortJoin{5}); err != nil {
				t.Errorf("%d ms after the join: the other alone: %v", late, err)
			}
		})
	}
}

func TestOfThreeVotersOneWithdraws(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := grown(t, 3)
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
