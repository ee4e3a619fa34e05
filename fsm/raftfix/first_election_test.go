package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// stopWithOneLongerLog stops all nodes, such that only the node returned as longest has the last entry.
func (c *cluster) stopWithOneLongerLog() (longest raft.ServerID, others []raft.ServerID) {
	leader := c.leader()
	c.write(leader, "shared")
	c.awaitConvergence()
	for _, n := range c.others(leader) {
		others = append(others, n.id)
		c.stop(n.id)
	}

	leader.Apply([]byte("newest"), time.Second)
	synctest.Wait()
	c.stop(leader.id)
	return leader.id, others
}

func TestLongestLogWinsFirstElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		longest, others := c.stopWithOneLongerLog()
		for _, id := range others {
			c.start(id)
		}
		time.Sleep(790 * time.Millisecond) // the others will campaign first
		c.start(longest)

		if got := c.leader().id; got != longest {
			t.Errorf("leader: got %s, want %s, which has the longest log", got, longest)
		}
	})
}

func TestVoterThatCannotWinDoesNotBlockFirstElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		longest, others := c.stopWithOneLongerLog()
		for _, id := range others {
			c.start(id)
		}

		// The node with the longest log rejects pre-votes, but never campaigns.
		conf := config(t, longest)
		conf.HeartbeatTimeout, conf.ElectionTimeout = time.Hour, time.Hour
		passive, err := Start(conf, &journal{}, c.stores[longest], c.net.ListenRaft(raft.ServerAddress(longest)))
		if err != nil {
			t.Fatal(err)
		}
		defer passive.Close()

		c.write(c.leader(), "after the vetoes")
	})
}
