package fsm

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLeaderUnreachableByRPCHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.settle()
		leader := c.leader()
		c.mu.Lock()
		c.callsCut = leader.cfg.Self
		c.mu.Unlock()
		other := c.up[leader.cfg.Self%3+1]
		if err := other.CloseTimestamp(c.ctx(15*time.Second), other.Map().Timestamp+1); err != nil {
			t.Fatalf("a proposal while only Raft's streams reach the leader: %v", err)
		}
		next := c.leader()
		time.Sleep(time.Minute)
		if now := c.leader(); now != next {
			t.Errorf("the leadership has gone on from %v to %v, although that leader reaches a quorum", next.cfg.Self, now.cfg.Self)
		}
	})
}
