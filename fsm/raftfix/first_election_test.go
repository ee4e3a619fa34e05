package raftfix

import (
	"net"
	"slices"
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

		c.expectLeader(longest)
	})
}

// Two of five voters grant each other's pre-votes, round after round, but cannot elect anyone.
func TestLongestLogWinsFirstElectionAfterLongWaitForQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		longest, others := c.stopWithOneLongerLog()
		c.start(others[0])
		c.start(others[1])
		time.Sleep(time.Minute)

		conf := c.start(longest).ReloadableConfig() // the others will campaign first
		conf.HeartbeatTimeout, conf.ElectionTimeout = 3*time.Second, 3*time.Second
		if err := c.up[longest].ReloadConfig(conf); err != nil {
			t.Fatal(err)
		}
		c.start(others[2])

		c.expectLeader(longest)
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

// A voter whose disk is slow spends most of its election in a write, during which Raft's main loop responds to nothing.
func TestLongestLogWinsFirstElectionWithSlowDisk(t *testing.T) {
	for _, commit := range []time.Duration{slowCommit, maxElectionTimeout - time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			longest, others := c.stopWithOneLongerLog()
			c.commitTimes.Store(longest, commit)
			slow := c.start(longest)
			c.start(others[0])
			term := slow.CurrentTerm()
			c.eventually(time.Minute, "a write of the next term", func() bool { return slow.isStoringVote(term + 1) })

			// A late request of an old term waits for the main loop, ahead of the pre-vote requests.
			go c.up[others[0]].transport.client(longest).RequestVote(longest, slow.transport.self,
				&raft.RequestVoteRequest{RPCHeader: header(others[0])}, new(raft.RequestVoteResponse))
			c.start(others[1])

			c.expectLeader(longest)
		})
	}
}

// Opening a connection to another zone takes several round trips.
func TestLongestLogWinsFirstElectionOverSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		longest, others := c.stopWithOneLongerLog()
		for _, id := range others {
			c.start(id)
		}
		time.Sleep(790 * time.Millisecond) // the others will campaign first
		c.startOn(longest, lateAccepts{c.net.ListenRaft(raft.ServerAddress(longest)), time.Now().Add(time.Second)})
		time.Sleep(time.Second)

		c.expectLeader(longest)
	})
}

// lateAccepts is a stream layer whose inbound streams do not open before a given time.
type lateAccepts struct {
	raft.StreamLayer
	from time.Time
}

func (l lateAccepts) Accept() (net.Conn, error) {
	time.Sleep(time.Until(l.from))
	return l.StreamLayer.Accept()
}

func TestRestoredVoterDoesNotElectRunningNodeThatLacksCommittedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		newest, lagging := c.others(old)[0], c.others(old)[1]
		c.write(old, "shared")
		c.awaitConvergence()
		c.net.Split(lagging.transport.self)
		c.write(old, "committed")

		// The old leader returns without the entry, and the lagging node campaigns first.
		c.stop(old.id)
		if err := old.store.DeleteRange(old.LastIndex(), old.LastIndex()); err != nil {
			t.Fatal(err)
		}
		conf := newest.ReloadableConfig()
		conf.HeartbeatTimeout, conf.ElectionTimeout = 3*time.Second, 3*time.Second
		if err := newest.ReloadConfig(conf); err != nil {
			t.Fatal(err)
		}
		c.net.Heal()
		c.start(old.id)

		c.expectLeader(newest.id)
	})
}

func TestSilentVoterDoesNotBlockFirstElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		longest, others := c.stopWithOneLongerLog()
		c.net.Split(raft.ServerAddress(longest))
		for _, id := range others {
			c.start(id)
		}

		// One call times out, and the next round waits only briefly.
		c.eventually(rpcTimeout+4*time.Second, "a leader", func() bool {
			_, leader := c.up[others[0]].LeaderWithID()
			return leader != ""
		})
	})
}

func TestFailoverAmongRunningNodesDoesNotWaitForSilentLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		old := c.leader()
		c.write(old, "x")
		c.awaitConvergence()
		c.net.Split(old.transport.self)

		c.eventually(rpcTimeout, "a new leader", func() bool {
			return slices.ContainsFunc(c.others(old), func(n *node) bool { return n.State() == raft.Leader })
		})
	})
}

func (c *cluster) expectLeader(longest raft.ServerID) {
	c.t.Helper()
	if got := c.leader().id; got != longest {
		c.t.Errorf("leader: got %s, want %s, which has the longest log", got, longest)
	}
}
