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

func TestSlowDisksElectALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		for _, n := range c.others(old) {
			c.commitTimes.Store(n.id, slowCommit)
		}

		c.stop(old.id)
		leader := c.leader()

		time.Sleep(3 * maxElectionTimeout)
		c.write(c.leader(), "x")
		if got := leader.ReloadableConfig().ElectionTimeout; got > time.Second {
			t.Errorf("long after the election its timeout is still %v", got)
		}
	})
}

func TestSlowFollowerUpholdsLeaseUnlessItIsStuck(t *testing.T) {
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
