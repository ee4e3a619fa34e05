package fsm

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// Every node proposes a series of addresses, while leaders are cut off, responses are lost and RPCs are duplicated
// seconds later. Each proposal must be applied once and in order: no node may see an address go back.
func TestProposalsSurviveLeaderLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		c.mu.Lock()
		c.faultRand = rand.New(rand.NewPCG(1, 2))
		c.mu.Unlock()

		const each = 60
		var work sync.WaitGroup
		stop := make(chan struct{})
		var watchers sync.WaitGroup
		for id, r := range c.up {
			watchers.Go(func() { watchAddresses(t, id, r, stop) })
			work.Go(func() {
				for i := range each {
					err := r.Propose(context.Background(), &peerUp{Address: fmt.Sprint("host:", i)})
					if err != nil {
						t.Errorf("node %v, proposal %d: %v", id, i, err)
						return
					}
					if p, _ := r.Map().Peer(id); p.Address != fmt.Sprint("host:", i) {
						t.Errorf("node %v, proposal %d known, and its address is %s", id, i, p.Address)
					}
					time.Sleep(200 * time.Millisecond)
				}
			})
		}

		for range 6 {
			time.Sleep(1500 * time.Millisecond)
			id := c.leader().cfg.Self
			c.isolate(id, true)
			time.Sleep(2500 * time.Millisecond)
			c.isolate(id, false)
		}

		work.Wait()
		c.requireConverged()
		close(stop)
		watchers.Wait()
	})
}

// watchAddresses checks that no peer's numbered address goes back.
func watchAddresses(t *testing.T, id partition.NodeID, r *Raft, stop <-chan struct{}) {
	last := make(map[partition.NodeID]int)
	for {
		changed := r.Watch()
		for _, p := range r.Map().Peers {
			_, number, _ := strings.Cut(p.Address, "host:")
			n, err := strconv.Atoi(number)
			if err != nil {
				continue
			}
			if n < last[p.ID] {
				t.Errorf("node %v saw node %v go from address %d back to %d", id, p.ID, last[p.ID], n)
			}
			last[p.ID] = n
		}
		select {
		case <-changed:
		case <-stop:
			return
		}
	}
}

func TestFollowerProposalCompletesWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		start := time.Now()
		for i := range 20 {
			if err := c.up[3].Propose(c.ctx(time.Second), &peerUp{Address: fmt.Sprint("h:", i)}); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d > 20*time.Millisecond {
			t.Fatalf("20 proposals of a follower waited %v for timers", d)
		}
	})
}

func TestProposalDoesNotWaitForLostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		for round := range 4 {
			lost := c.leader().cfg.Self
			proposer := c.up[lost%5+1]
			c.isolate(lost, true)
			done := make(chan error, 1)
			go func() { done <- proposer.Propose(context.Background(), &AbortJoin{uint64(10_000 + round)}) }()
			c.eventually(10*time.Second, "another leader", func() bool { l, ok := proposer.Leader(); return ok && l != lost })
			start := time.Now()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if d := time.Since(start); d > 200*time.Millisecond {
				t.Errorf("known %v after the new leader", d)
			}
			c.isolate(lost, false)
			c.requireConverged()
		}
	})
}

func TestProposalWithoutQuorumIsUnknownOrUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		id := leader.cfg.Self
		c.isolate(id, true)
		if err := leader.Propose(c.ctx(200*time.Millisecond), &AbortJoin{5}); !errors.Is(err, partition.ErrUnknown) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("while it still thinks that it leads: %v", err)
		}
		c.eventually(5*time.Second, "the cut leader knows that it is none", func() bool { return leader.Status().State != "leader" })
		if err := leader.Propose(c.ctx(time.Second), &AbortJoin{6}); !errors.Is(err, partition.ErrUnavailable) {
			t.Fatalf("when it knows: %v", err)
		}
		c.isolate(id, false)
		if err := leader.Propose(c.ctx(20*time.Second), &AbortJoin{7}); err != nil {
			t.Fatal(err)
		}
		// Once a later outcome is known, the earlier commands are executed or void.
		c.requireConverged()
		if ids := barred(leader); slices.Contains(ids, 6) || !slices.Contains(ids, 7) {
			t.Fatalf("barred %v", ids)
		}
	})
}

func TestCloseEndsProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		follower := c.up[2]
		if follower == c.leader() {
			follower = c.up[3]
		}
		for id := range c.up {
			if id != follower.cfg.Self {
				c.stop(id)
			}
		}
		ended := make(chan error, 2)
		for range 2 {
			go func() { ended <- follower.Propose(context.Background(), &ImportDone{}) }()
		}
		time.Sleep(3 * time.Second)
		c.stop(follower.cfg.Self)
		for range 2 {
			if err := <-ended; !errors.Is(err, ErrClosed) {
				t.Fatalf("got %v", err)
			}
		}
	})
}

func TestProposeReturnsRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		for _, r := range c.up {
			err := r.Propose(c.ctx(10*time.Second), &AddPeer{ID: 9, Name: "n1", Address: "elsewhere:1", JoinID: 99})
			if !errors.Is(err, ErrNameTaken) {
				t.Errorf("node %v: %v", r.cfg.Self, err)
			}
			if _, ok := errors.AsType[Refusal](err); !ok {
				t.Errorf("node %v: %v is no Refusal", r.cfg.Self, err)
			}
			if err := r.Propose(c.ctx(10*time.Second), &Departing{5}); !errors.Is(err, ErrNotAlone) {
				t.Errorf("node %v: %v", r.cfg.Self, err)
			}
		}
	})
}

// slowFollower restarts the follower of a two-node cluster with a slow disk. Set commitTime to the duration of each
// commit, in nanoseconds.
func (c *cluster) slowFollower() (leader, follower *Raft, commitTime *atomic.Int64) {
	commitTime = new(atomic.Int64)
	id := 3 - c.leader().cfg.Self
	c.stop(id)
	follower = c.start(id, func(cfg *Config) {
		cfg.WrapCommit = func(commit func() error) error {
			time.Sleep(time.Duration(commitTime.Load()))
			return commit()
		}
	})
	if err := follower.Up(c.ctx(time.Minute)); err != nil {
		c.t.Fatal(err)
	}
	return c.leader(), follower, commitTime
}

func TestResentCommandIsAppendedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		leader, follower, commitTime := c.slowFollower()
		before := leader.raft.LastIndex()
		commitTime.Store(int64(5 * resendInterval / 2))

		err := follower.CloseTimestamp(c.ctx(time.Minute), follower.Map().Timestamp+1)

		if entries := leader.raft.LastIndex() - before; err != nil || entries != 1 {
			t.Errorf("got %d entries and error %v, want one entry", entries, err)
		}
	})
}

func TestLeaderLimitsUncommittedEntriesWhileFollowerDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		leader, _, commitTime := c.slowFollower()
		commitTime.Store(int64(time.Minute))

		for range 2 * trailingLogs {
			leader.CloseTimestamp(c.ctx(100*time.Millisecond), leader.Map().Timestamp+1)
		}
		commitTime.Store(0)

		if uncommitted := leader.raft.LastIndex() - leader.raft.CommitIndex(); uncommitted != trailingLogs/2 {
			t.Errorf("%d entries are uncommitted, want %d", uncommitted, trailingLogs/2)
		}
	})
}
