package simulation

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
)

// failoverTime is how long a request may wait for a failover.
const failoverTime = 2500 * time.Millisecond

// slowNodeCluster is a cluster on disks, one of whose nodes is about to fall sick.
type slowNodeCluster struct {
	*machines
	slowNode string
	healthy  []string
}

// runWithSlowNode runs f twice: the sick node is the Raft leader, or it is not.
func runWithSlowNode(t *testing.T, f func(c *cluster, w slowNodeCluster)) {
	runWithSlowNodeComparing(t, 0, f)
}

// runWithSlowNodeComparing is runWithSlowNode with a Config.CompareEvery.
func runWithSlowNodeComparing(t *testing.T, every time.Duration, f func(c *cluster, w slowNodeCluster)) {
	for _, leads := range []bool{true, false} {
		t.Run(fmt.Sprint("leader=", leads), func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				names := []string{"a", "b", "c"}
				c.compareEvery = every
				m := startMachines(c, dir, names...)
				m.formCluster(names...)
				time.Sleep(longRunning)

				i := slices.IndexFunc(names, func(name string) bool { return c.isLeader(name) == leads })
				f(c, slowNodeCluster{m, names[i], slices.Delete(slices.Clone(names), i, i+1)})
			})
		})
	}
}

// slowestRequest sends requests through some nodes in an open loop, and returns the longest that one took.
func (c *cluster) slowestRequest(d time.Duration, names ...string) time.Duration {
	const interval = 100 * time.Millisecond
	keys := c.keyOfEach()
	took := make([]time.Duration, d/interval)

	var all sync.WaitGroup
	for i := range took {
		via := c.node(names[i%len(names)])
		r := request{kind: []kind{get, put, put}[i%3], key: keys[i*7%len(keys)], value: contentOf("v")}
		all.Go(func() {
			begin := time.Now()
			if o := execute(via, r); o.err != nil {
				c.t.Errorf("through %s: %v", via.Name(), o.err)
			}
			took[i] = time.Since(begin)
		})
		time.Sleep(interval)
	}
	all.Wait()
	return slices.Max(took)
}

func (c *cluster) expectNoSlowerThan(limit, d time.Duration, names ...string) {
	c.t.Helper()
	if took := c.slowestRequest(d, names...); took > limit {
		c.t.Errorf("a request took %v of simulated time, want %v at most", took, limit)
	}
}

func (c *cluster) expectSlowNode(want status.SlowNode, advice string, names ...string) {
	c.t.Helper()
	for _, name := range names {
		s := c.status(name)
		if s.Health != status.Degraded || !slices.Equal(s.SlowNodes, []status.SlowNode{want}) {
			c.t.Errorf("%s says %s and %+v, want %+v", name, s.Health, s.SlowNodes, want)
		}
		expectWords(c.t, s.Reasons, advice)
	}
}

// expectAnnounced checks the cause that nodes give in the header DHT-Sick and in the metric dht_slow; "" for none.
func (c *cluster) expectAnnounced(cause string, names ...string) {
	c.t.Helper()
	var want []string
	if cause != "" {
		want = []string{fmt.Sprintf("dht_slow{why=%q} 1", cause)}
	}

	for _, name := range names {
		if got := c.send(name, "GET", "/db/missing", "").Header.Get("DHT-Sick"); got != cause {
			c.t.Errorf("%s sends DHT-Sick %q, want %q", name, got, cause)
		}
		if got := raisedSlowMetric.FindAllString(c.send(name, "GET", "/metrics", "").Body, -1); !slices.Equal(got, want) {
			c.t.Errorf("%s has the metrics %q, want %q", name, got, want)
		}
	}
}

var raisedSlowMetric = regexp.MustCompile(`dht_slow\{.*\} 1`)

// flap stalls a node's network for a part of each period, until the test ends.
func (c *cluster) flap(name string, down, period time.Duration) {
	c.tasks.Go(func() {
		for c.ctx.Err() == nil {
			heal := c.net.stall(name+":1", "")
			time.Sleep(down)
			heal()
			time.Sleep(period - down)
		}
	})
}

func TestSlowNodeIsBypassedAndReported(t *testing.T) {
	for _, tt := range []struct {
		name, cause, advice string
		afflict             func(w slowNodeCluster)
	}{
		{"slow fsyncs", "disk", "iostat", func(w slowNodeCluster) { w.disk(w.slowNode).syncTime.Store(int64(90 * time.Millisecond)) }},
		{"stalls", "network", "packet loss", func(w slowNodeCluster) { w.c.flap(w.slowNode, 800*time.Millisecond, 3*time.Second) }},
		{"flaps", "network", "flaps", func(w slowNodeCluster) { w.c.flap(w.slowNode, 2*time.Second, 6*time.Second) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
				tt.afflict(w)
				c.slowestRequest(bypassedWithin, w.healthy...)

				c.expectSlowNode(status.SlowNode{Node: w.slowNode, Cause: tt.cause, Bypassed: true}, tt.advice, w.healthy...)
				c.expectNoSlowerThan(50*time.Millisecond, 20*time.Second, w.healthy...)
				c.expectAnnounced(tt.cause, w.slowNode)
				c.expectAnnounced("", w.healthy...)
				if err := c.node(w.slowNode).Ready(); err != nil || c.isLeader(w.slowNode) {
					c.t.Errorf("the sick node leads Raft: %v; is not ready: %v", c.isLeader(w.slowNode), err)
				}
			})
		})
	}
}

func TestHungDiskWritesDelayRequestsOnlyUntilFailover(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		w.disk(w.slowNode).syncTime.Store(int64(8 * time.Second))
		defer w.disk(w.slowNode).syncTime.Store(0)

		c.expectNoSlowerThan(failoverTime, 5*time.Second, w.healthy...)

		c.expectSlowNode(status.SlowNode{Node: w.slowNode, Cause: "disk", Bypassed: true}, "iostat", w.healthy...)
		if !slices.ContainsFunc(w.healthy, c.isLeader) { // the sick node cannot store that it was deposed
			c.t.Error("no other node leads Raft")
		}
		time.Sleep(2 * time.Second)
	})
}

func TestHungDiskReadsCauseFailoverAndNodeExit(t *testing.T) {
	const never = time.Hour // a comparison would bring all keys into the cache, and no read would reach the disk
	runWithSlowNodeComparing(t, never, func(c *cluster, w slowNodeCluster) {
		large := strings.Repeat("v", 20<<10) // so that each lies in a block of its own
		keys := numbered("k", 160)
		c.putAll(w.slowNode, keys, large)
		w.stop([]string{w.slowNode})(w.slowNode) // which flushes the store, and empties its caches
		c.awaitOneMap(w.names)
		time.Sleep(longRunning)
		w.disk(w.slowNode).readTime.Store(int64(20 * time.Second))

		begin := time.Now()
		for _, key := range keys {
			c.expect(key, large, w.healthy...)
		}
		if took := time.Since(begin); took > failoverTime {
			c.t.Errorf("the reads took %v of simulated time", took)
		}

		select {
		case <-c.node(w.slowNode).Done():
			expectWords(c.t, c.node(w.slowNode).Wait(), "a read", "the disk hangs")
		case <-time.After(bypassedWithin):
			c.t.Error("the node lives on")
		}
		w.disk(w.slowNode).readTime.Store(0)
		time.Sleep(20 * time.Second)
		c.crash(w.slowNode)
	})
}

func TestFailedNodeGivesUpRaftLeadershipAtOnce(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		c.net.slow(time.Millisecond)
		c.node(w.slowNode).Fail(errKilled)

		c.tasks.Go(func() { c.stop(w.slowNode) })
		time.Sleep(200 * time.Millisecond)

		if !slices.ContainsFunc(w.healthy, c.isLeader) {
			t.Error("no other node leads")
		}
	})
}

func TestPartialNetworkPartitionIsRoutedAroundAndReported(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		other := w.healthy[slices.IndexFunc(w.healthy, func(name string) bool { return !c.isLeader(name) })]

		heal := c.cutOff(w.slowNode, other)
		time.Sleep(bypassedWithin)

		c.expectNoSlowerThan(50*time.Millisecond, 10*time.Second, w.names...)
		c.expectSlowNode(status.SlowNode{Node: min(w.slowNode, other), Peer: max(w.slowNode, other), Cause: "link"}, "firewalls", w.names...)
		c.expectAnnounced("link", w.slowNode, other)

		heal()
		c.awaitOneMap(w.names)
		c.expectAnnounced("", w.names...)
	})
}

// Only node a reports b as slow. On the other nodes, the latencies of the two links differ too little.
func TestUnconfirmedSlownessReportOnlyAddsStatusNote(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		c.startCluster(names...)
		time.Sleep(longRunning)

		// The latencies are fixed. Random ones can differ enough for a few rounds, and b then reports a too.
		latencies := map[route]time.Duration{
			{"b:1", "a:1"}: 200 * time.Millisecond, {"b:1", "c:1"}: 60 * time.Millisecond, {"a:1", "c:1"}: 15 * time.Millisecond,
		}
		c.net.mu.Lock()
		c.net.transit = func(r route, _ *rand.Rand) time.Duration { return latencies[r] }
		c.net.mu.Unlock()
		time.Sleep(bypassedWithin)

		for _, name := range names {
			s := c.status(name)
			if s.Health != status.Healthy || len(s.SlowNodes) > 0 {
				c.t.Errorf("%s says %s, %+v and %q", name, s.Health, s.SlowNodes, s.Reasons)
			}
			expectWords(c.t, s.Notes, "b seems slow")
		}
		c.expectAnnounced("", names...)
	})
}

// With systemd, an operator waits only for the restarted node to be ready. A Kubernetes rollout waits for all nodes.
func TestRollingRestartProceedsDespiteSlowNode(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		c.flap(w.slowNode, 600*time.Millisecond, 2*time.Second)
		c.slowestRequest(bypassedWithin, w.healthy...)
		c.expectSlowNode(status.SlowNode{Node: w.slowNode, Cause: "network", Bypassed: true}, "packet loss", w.healthy...)

		for _, name := range w.names {
			others := slices.DeleteFunc(slices.Clone(w.names), func(other string) bool { return other == name })
			var load sync.WaitGroup
			load.Go(func() { c.slowestRequest(5*time.Second, others...) })

			w.stop([]string{name})(name)
			for _, name := range w.names {
				c.eventually(5*time.Second, name+" is ready", c.node(name).Ready)
			}
			load.Wait()
		}
	})
}

// Replicas moved by the joins are also kept on their old nodes until the slow node is back in sync.
func TestMembershipChangesProceedDespiteSlowNode(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		c.flap(w.slowNode, 600*time.Millisecond, 2*time.Second)
		time.Sleep(bypassedWithin)

		c.start("d", inMemoryByChoice)
		c.start("e", inMemoryByChoice)
		c.joinFirst([]string{w.healthy[0], "d", "e"})
		time.Sleep(bypassedWithin)
		for _, name := range w.healthy {
			w.kill([]string{name})(name)
			c.eventually(10*time.Second, name+" is ready", c.node(name).Ready)
		}

		c.leave("e")
		c.leave(w.slowNode)
		c.awaitOneMap(append(w.healthy, "d"))
	})
}

func TestNodeThatCannotDialIsReported(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		defer c.net.firewall(w.slowNode + ":1")()
		time.Sleep(bypassedWithin)

		c.expectSlowNode(status.SlowNode{Node: w.slowNode, Cause: "network", Bypassed: true}, "firewall", w.healthy...)
	})
}

func TestNodesWithoutClientsProbeLess(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startThree()
		time.Sleep(longRunning)
		sentInAMinute := func(eachSecond func()) int64 {
			before := c.net.sent.Load()
			for range 60 {
				eachSecond()
				time.Sleep(time.Second)
			}
			return c.net.sent.Load() - before
		}

		const allProbes = 6 * 30 * 10 << 10
		idle := sentInAMinute(func() {})
		read := sentInAMinute(func() { c.expectAll(c.keyOfEach(), "-", "a") })

		if idle > allProbes/2 || idle < allProbes/5 || read < allProbes*9/10 {
			t.Errorf("sent %d bytes without clients and %d with a reader; probes at the full rate have %d", idle, read, allProbes)
		}
	})
}
