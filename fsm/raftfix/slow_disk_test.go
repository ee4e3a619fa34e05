package raftfix

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// slowCommit is two fsyncs of 700 ms.
const slowCommit = 1400 * time.Millisecond

func TestElectionSucceedsWithSlowDisks(t *testing.T) {
	for _, commits := range [][2]time.Duration{{slowCommit, slowCommit}, {0, slowCommit}, {0, 4 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			old := c.leader()
			survivors := c.others(old)
			c.net.Split(survivors[1].transport.self) // with its shorter log, it can only vote
			c.write(old, "x")
			for i, n := range survivors {
				c.commitTimes.Store(n.id, commits[i])
			}

			c.stop(old.id)
			c.net.Heal()
			leader := c.leader()

			time.Sleep(4 * maxElectionTimeout)
			if got := leader.ReloadableConfig().ElectionTimeout; got > time.Second {
				t.Errorf("long after the election its timeout is still %v", got)
			}
			c.write(leader, "y")
		})
	}
}

func TestElectionTimeoutAdaptsToMeasuredDiskLatency(t *testing.T) {
	const rounds = 20
	var terms uint64
	for range rounds {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			old := c.leader()
			for id := range c.up {
				c.commitTimes.Store(id, slowCommit)
			}
			c.write(old, "x")
			c.awaitConvergence()

			c.stop(old.id)
			terms += c.leader().CurrentTerm() - old.CurrentTerm()
		})
	}

	if terms > rounds+2 { // two timers can still fire at the same moment
		t.Errorf("%d failovers took %d terms", rounds, terms)
	}
}

func TestSlowFollowerRenewsLeaderLeaseUnlessDiskIsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		leader := c.leader()
		follower := c.others(leader)[0]
		c.commitTimes.Store(follower.id, slowCommit)

		c.write(leader, "x", "y", "z")

		follower.SetStuck(true)
		if err := leader.Apply(nil, time.Second).Error(); !errors.Is(err, raft.ErrLeadershipLost) {
			t.Errorf("beside a stuck follower: got %v, want %v", err, raft.ErrLeadershipLost)
		}
	})
}

func TestFollowersLearnOfCommitAsSoonAsTheyHaveTheEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		quick, slow := c.others(leader)[0], c.others(leader)[1]
		time.Sleep(time.Second)
		c.commitTimes.Store(slow.id, slowCommit)

		c.write(leader, "x")
		leader.AnnounceCommit()

		for i, n := range []*node{quick, slow} {
			time.Sleep(time.Duration(i)*slowCommit + time.Millisecond)
			if got := n.journal.all(); len(got) != 1 {
				t.Errorf("follower %d has applied %q", i, got)
			}
		}
	})
}

// A follower commits up to the end of its own log, which may be another leader's.
func TestAnnouncedCommitIndexIsCappedAtFollowersLastEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		leader := c.leader()
		behind := c.others(leader)[0]
		time.Sleep(time.Second)
		c.net.Split(behind.transport.self)

		c.write(leader, "x")
		leader.AnnounceCommit()

		leader.transport.mu.Lock()
		defer leader.transport.mu.Unlock()
		if got := leader.transport.followers[behind.id].announcement.LeaderCommitIndex; got != behind.LastIndex() {
			t.Errorf("it was told of index %d, and has entries up to %d", got, behind.LastIndex())
		}
	})
}

func TestHeartbeatOfAnOldTermIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		leader := c.leader()
		follower := c.others(leader)[0]
		heartbeat := raft.AppendEntriesRequest{RPCHeader: header(leader.id), Term: leader.CurrentTerm() - 1}

		var resp raft.AppendEntriesResponse
		err := leader.transport.NetworkTransport.AppendEntries(follower.id, follower.transport.self, &heartbeat, &resp)

		if err != nil || resp.Success || resp.Term != leader.CurrentTerm() {
			t.Errorf("got %+v, %v", resp, err)
		}
	})
}
