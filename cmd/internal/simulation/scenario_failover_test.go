package simulation

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// A network partition isolates one of three nodes, and no connection breaks. The other two serve all keys within
// seconds, and no request through them fails. The isolated one refuses all requests until the network heals.
func TestFailoverWhenOneNodeIsCutOff(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		leader bool // Raft's
		limit  time.Duration
	}{
		// The takeover delay is 1.6 s.
		{"that follows", false, 2 * time.Second},
		// An election takes 1.8 s, and up to 1.6 s more for each split vote. Those are rare, and here at most two in
		// a row.
		{"that leads Raft", true, 5 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				names := numbered("n", 3)
				c.startCluster(names...)
				c.net.slow(twoLostLatency)

				expectMostlyInTime(t, func(int) bool {
					c.awaitOneMap(names)
					c.awaitVoters(names)
					c.awaitLeader("")
					time.Sleep(longRunning)
					victim := slices.Index(names, c.leader(""))
					if !tt.leader {
						victim = (victim + 1) % len(names)
					}

					served := c.cutOne(names[victim], slices.Delete(slices.Clone(names), victim, victim+1))
					t.Logf("served after %v", served)
					if served > tt.limit {
						t.Errorf("served after %v, want within %v", served, tt.limit)
					}
					return served <= 2*time.Second
				})
			})
		})
	}
}

// cutOne cuts one node off from the rest, and checks the responses of both sides. It returns how long the rest took
// to serve all requests.
func (c *cluster) cutOne(victim string, rest []string) (served time.Duration) {
	c.t.Helper()
	var heals []func()
	for _, other := range rest {
		heals = append(heals, c.net.stall(victim+":1", other+":1"))
	}

	start := time.Now()
	for _, o := range c.requestEachPartition(rest...) {
		if o.err != nil {
			c.t.Errorf("without %s, through another node: %v", victim, o.err)
		}
	}
	served = time.Since(start)

	for _, o := range c.requestEachPartition(victim) {
		if !errors.Is(o.err, partition.ErrUnavailable) && !errors.Is(o.err, partition.ErrUnknown) {
			c.t.Errorf("through %s, which is cut off: got %q, %v; want it refused", victim, o.value, o.err)
		}
	}

	for _, heal := range heals {
		heal()
	}
	c.awaitOneMap(append(rest, victim))
	c.awaitReady(c.node(victim)) // it refuses at once until it hears a leader
	for _, o := range c.requestEachPartition(victim) {
		if o.err != nil {
			c.t.Errorf("through %s, which is back: %v", victim, o.err)
		}
	}
	return served
}

// requestEachPartition reads and writes a key of every partition at the same time, through these nodes in turn.
func (c *cluster) requestEachPartition(names ...string) []outcome {
	var all sync.WaitGroup
	keys := c.keyOfEach()
	outcomes := make([]outcome, 2*len(keys))
	for i, key := range keys {
		via := c.node(names[i%len(names)])
		all.Go(func() { outcomes[2*i] = execute(via, request{kind: get, key: key}) })
		all.Go(func() { outcomes[2*i+1] = execute(via, request{kind: put, key: key, value: key}) })
	}
	all.Wait()
	return outcomes
}

const twoLostLatency = 2 * time.Millisecond // of a write to a connection, at most

// timeUntilServed returns how long it takes until a key of every partition is read, and until one is written,
// through these nodes in turn.
func (c *cluster) timeUntilServed(names []string) (read, written time.Duration) {
	start := time.Now()
	until := func(kind kind) (longest time.Duration) {
		var mu sync.Mutex // guards longest
		var all sync.WaitGroup
		for i, key := range c.keyOfEach() {
			via := c.node(names[i%len(names)])
			all.Go(func() {
				for execute(via, request{kind: kind, key: key, value: key}).err != nil {
					time.Sleep(time.Millisecond)
				}
				mu.Lock()
				defer mu.Unlock()
				longest = max(longest, time.Since(start))
			})
		}
		all.Wait()
		return longest
	}
	var both sync.WaitGroup
	both.Go(func() { read = until(get) })
	both.Go(func() { written = until(put) })
	both.Wait()
	return read, written
}

// Two of five nodes are lost at the same moment, and no connection breaks. Soon everything can be read and
// written again, though some partitions have one replica left and need a second one first.
func TestFailoverWhenTwoNodesAreLostAtOnce(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name           string
		leader         bool // Raft's, among the two
		reads, written time.Duration
	}{
		// The takeover delay is 1.6 s, and is checked every 100 ms. Then the map changes, and the new primary calls
		// its followers.
		{"Raft's leader stays", false, 1900 * time.Millisecond, 2 * time.Second},
		// An election, and a second until the new leader marks them down. The last replica of a partition waits for
		// that, even for reads.
		{"Raft's leader goes", true, 2600 * time.Millisecond, 3 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				c.partitions = 32
				names := numbered("n", 5)
				c.startCluster(names...)
				c.net.slow(twoLostLatency)

				expectMostlyInTime(t, func(round int) bool {
					c.awaitOneMap(names)
					c.awaitVoters(names)
					c.awaitLeader("")
					time.Sleep(longRunning + time.Duration(round)*37*time.Millisecond)

					leader := slices.Index(names, c.leader(""))
					pair := [2]int{leader + 1, leader + 2}
					if tt.leader {
						pair = [2]int{leader, leader + 1 + round%4}
					}

					rest, heal := c.isolatePair(names, pair)
					read, written := c.timeUntilServed(rest)
					heal()
					t.Logf("read after %v, written after %v", read, written)
					return read <= tt.reads && written <= tt.written
				})
			})
		})
	}
}

// expectMostlyInTime repeats a failover until the rounds that were in time clearly outnumber the others. No seed fixes
// Raft's election timeouts, and up to one round in six is late. A sequential probability ratio test tolerates that. If half
// of all rounds were late, it would pass one time in eleven, and in the soak one in 120.
func expectMostlyInTime(t *testing.T, isInTime func(round int) bool) {
	t.Helper()
	const maxRounds, weightOfLate = 120, 2
	var timely, late int
	for round := range maxRounds {
		if isInTime(round) {
			timely++
		} else {
			late++
		}
		if timely-weightOfLate*late == soak.Size(5, 10) {
			return
		}
	}
	t.Errorf("%d of %d failovers were late, want one in six at most", late, maxRounds)
}

// isolatePair cuts two of the nodes off from the rest, until heal is called.
func (c *cluster) isolatePair(names []string, pair [2]int) (rest []string, heal func()) {
	a, b := names[pair[0]%len(names)], names[pair[1]%len(names)]
	var heals []func()
	for _, name := range names {
		if name == a || name == b {
			continue
		}
		rest = append(rest, name)
		heals = append(heals, c.net.stall(a+":1", name+":1"), c.net.stall(b+":1", name+":1"))
	}
	return rest, func() {
		for _, f := range heals {
			f()
		}
	}
}

// leader returns the name of Raft's leader if all nodes except one agree on it, else "".
func (c *cluster) leader(except string) (name string) {
	var leader partition.NodeID
	for other, n := range c.nodes {
		if other == except {
			continue
		}
		id, ok := n.Membership().Raft.Leader()
		if !ok || leader != 0 && id != leader {
			return ""
		}
		leader = id
	}
	for name, n := range c.nodes {
		if n.Membership().Record.Node == leader {
			return name
		}
	}
	return ""
}

// awaitLeader waits until all nodes except one agree on a leader, which is another one.
func (c *cluster) awaitLeader(except string) {
	c.t.Helper()
	c.eventually(time.Minute, "all agree on a leader", func() error {
		if name := c.leader(except); name == "" || name == except {
			return errors.New("they do not")
		}
		return nil
	})
}

const (
	leaderlessLatency = 2 * time.Millisecond  // of a write to a connection, at most
	maxLatency        = 50 * time.Millisecond // a request takes up to six hops, some behind another
)

// requestUntil writes and reads through the nodes until stop is closed. The test fails if a request fails or is slow.
// It returns the number of requests.
func (c *cluster) requestUntil(names []string, stop <-chan struct{}) (requests int) {
	var total atomic.Int64
	var clients sync.WaitGroup
	for _, name := range names {
		clients.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				case <-time.After(7 * time.Millisecond):
				}
				key := fmt.Sprintf("%s-%d", name, i%50)
				for _, kind := range []kind{put, get} {
					start := time.Now()
					o := execute(c.nodes[name], request{kind: kind, key: key, value: key})
					total.Add(1)
					if took := time.Since(start); o.err != nil || took > maxLatency {
						c.t.Errorf("a request through %s at %v: took %v, want at most %v; error %v", name, time.Since(c.startedAt), took, maxLatency, o.err)
					}
				}
			}
		})
	}
	clients.Wait()
	return int(total.Load())
}

// Only the Raft connections of each successive leader are cut. In simulated time, a request that takes longer than the
// network latency must have waited for Raft.
func TestRaftLeaderLossDelaysNoRequest(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		cut := &raftCut{open: make(map[*raftCutConn]bool)}
		names := numbered("n", 3)
		for _, name := range names {
			c.start(name, cut.option)
		}
		c.joinFirst(names)
		c.awaitOneMap(names)
		c.awaitVoters(names)

		c.net.slow(leaderlessLatency)
		stop, requests := make(chan struct{}), make(chan int, 1)
		go func() { requests <- c.requestUntil(names, stop) }()
		defer func() {
			close(stop)
			n := <-requests
			if t.Logf("%d requests", n); n < 1000 {
				t.Errorf("got %d requests, want 1000 or more", n)
			}
		}()

		for _, outage := range []time.Duration{0, time.Second, 10 * time.Second} {
			c.awaitLeader("")
			old := c.leader("")
			cut.isolate(old + ":1")
			c.awaitLeader(old)
			time.Sleep(outage)
			cut.isolate("")
			c.awaitOneMap(names)
		}
	})
}

// peerNamed returns what a node's map says of a peer.
func (c *cluster) peerNamed(by, name string) partition.Peer {
	c.t.Helper()
	p, ok := c.nodes[by].Ring().PeerNamed(name)
	if !ok {
		c.t.Fatalf("%s does not know %s", by, name)
	}
	return p
}

func TestDownPeerIsReplacedAndRebalancedOnReturn(t *testing.T) {
	const replaceAfter = time.Minute
	runSim(t, func(c *cluster) {
		names := numbered("n", 4)
		for _, name := range names {
			c.start(name, func(cfg *Config) { cfg.ReplaceAfter = replaceAfter })
		}
		c.joinFirst(names)
		all := numbered("k", 60)
		c.putAll("n1", all, "old")
		c.awaitOneMap(names)

		rest := names[:3]
		cut := time.Now()
		heal := c.cutOff("n4", rest...)
		c.eventually(replaceAfter+time.Minute, "replaced", func() error {
			if s := c.peerNamed("n1", "n4").State; s != partition.Replaced {
				return fmt.Errorf("n4 is %v", s)
			}
			return nil
		})
		// The downtime counts from the last heartbeat.
		if took := time.Since(cut); took < replaceAfter-time.Second {
			t.Errorf("replaced after %v, want no sooner than %v: no partition was below its minimum", took, replaceAfter)
		}

		c.eventually(time.Minute, "copied elsewhere", func() error {
			for p, row := range c.nodes["n1"].Ring().Rows {
				if len(row.InSync) != 3 || !row.Settled() {
					return fmt.Errorf("partition %d: %+v", p, row)
				}
			}
			return nil
		})

		for _, k := range all {
			c.expect(k, "old", rest...)
			c.put("n2", k, "new")
		}

		heal()
		c.eventually(time.Minute, "back", func() error {
			if s := c.peerNamed("n1", "n4").State; s != partition.Active {
				return fmt.Errorf("n4 is %v", s)
			}
			return nil
		})
		c.awaitOneMap(names)

		id := c.peerNamed("n1", "n4").ID
		replicas, primaries := 0, 0
		for _, row := range c.nodes["n1"].Ring().Rows {
			if slices.Contains(row.InSync, id) {
				replicas++
			}
			if row.Primary == id {
				primaries++
			}
		}
		if want := c.partitions * 3 / 4; replicas != want || primaries != c.partitions/4 {
			t.Errorf("n4 is back with %d replicas, %d primaries; want %d, %d", replicas, primaries, want, c.partitions/4)
		}
		c.expectAll(all, "new", names...)
	})
}

func TestDownPeersAreReplacedImmediatelyIfTooFewReplicasAreInSync(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := numbered("n", 5)
		for _, name := range names {
			c.start(name, func(cfg *Config) { cfg.ReplaceAfter = time.Hour })
		}
		c.joinFirst(names)
		c.awaitOneMap(names)
		rest := names[:3]
		c.cutOff("n4", rest...)
		c.cutOff("n5", rest...)
		c.eventually(time.Minute, "replaced", func() error {
			for p, row := range c.nodes["n1"].Ring().Rows {
				if len(row.InSync) < row.MinInSync || row.MinInSync < 2 || !row.Settled() {
					return fmt.Errorf("partition %d: %+v", p, row)
				}
			}
			return nil
		})
		for _, k := range numbered("k", 60) {
			c.put("n1", k, "v")
			c.expect(k, "v", rest...)
		}
	})
}

// With two replicas, a failover waits until the Raft leader marks the primary down, which may need an election.
func TestFailoverIsFastWithTwoReplicas(t *testing.T) {
	t.Parallel()
	for leads, limit := range map[bool]time.Duration{false: 2 * time.Second, true: 4 * time.Second} {
		runSim(t, func(c *cluster) {
			names, keys := []string{"a1", "b1", "c1"}, numbered("k", 60)
			c.startZones(2, names...)
			victim, others := c.withRole(leads, names)
			died := time.Now()
			c.crash(victim)
			c.putAll(others[0], keys, "v")
			if took := time.Since(died); took > limit {
				c.t.Errorf("Raft's leader died: %v; all keys were written after %v of simulated time, want %v", leads, took, limit)
			}
		})
	}
}

func TestFailoverSurvivesKillAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d", "e"}
	data := make(map[string]string)
	scenario{
		nodes: "abcde",
		before: func(m *machines) {
			m.formCluster(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			start := m.kill([]string{"e"})
			m.serveAll("c", data)
			start("e")
		},
		after: func(m *machines) { m.expectCluster(data, all...) },
	}.run(t, fixedRole("a follower", "a"), fixedRole("another follower", "b"), leaderRole(all[:4]...), fixedRole("two", "a", "b"))
}

// serveAll waits until every key can be written through a node that runs.
func (m *machines) serveAll(name string, data map[string]string) {
	for key, value := range data {
		m.c.eventually(time.Minute, "served", func() error {
			n := m.c.node(name)
			if n == nil {
				return errors.New("the node is away")
			}
			return execute(n, request{kind: put, key: key, value: value}).err
		})
	}
}
