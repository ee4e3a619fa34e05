package simulation

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// expectWritable checks how soon every partition takes a write.
func (c *cluster) expectWritable(within time.Duration, via ...string) {
	c.t.Helper()
	ctx, cancel := timeout(within)
	defer cancel()

	start := time.Now()
	var writes sync.WaitGroup
	for i, key := range c.keyOfEach() {
		writes.Go(func() {
			if _, err := c.client(via[i%len(via)]).DoContext(ctx, "PUT", "/db/"+key, nil); err != nil {
				c.t.Errorf("not written within %v of simulated time: %v", within, err)
			}
		})
	}
	writes.Wait()
	c.t.Logf("written after %v", time.Since(start))
}

func TestWritesResumeWhenLeaderDiesAndFollowerDiskIsSlow(t *testing.T) {
	for fsync, within := range map[time.Duration]time.Duration{300 * time.Millisecond: 10 * time.Second, 700 * time.Millisecond: 29 * time.Second} {
		t.Run(fsync.String(), func(t *testing.T) {
			runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
				defer f.slowDisk(followers[0], fsync)()
				f.c.slowestRequest(20*time.Second, leader)

				defer f.timeline.outage("killed", leader)()
				defer f.machines.kill([]string{leader})(leader)

				f.c.expectWritable(within, followers...)
			})
		})
	}
}

func TestNodesStayReadyWhenOneStopsAndAnotherHasSlowDisk(t *testing.T) {
	var stopped string
	seen := runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		defer f.slowDisk(followers[0], 500*time.Millisecond)()
		f.c.slowestRequest(20*time.Second, leader)
		term := f.c.node(leader).Membership().Raft.Status().Term

		stopped = followers[1]
		defer f.timeline.outage("stopped", stopped)()
		defer f.machines.stop([]string{stopped})(stopped)
		f.c.slowestRequest(20*time.Second, leader)

		if now := f.c.node(leader).Membership().Raft.Status().Term; now != term {
			t.Errorf("Raft's term went from %d to %d", term, now)
		}
	})

	for _, w := range seen.unready {
		if w.via != stopped {
			t.Errorf("%s was not ready from %v: %v", w.via, w.span, w.err)
		}
	}
}

func TestClusterSurvivesStallOfAllDisks(t *testing.T) {
	for name, traits := range map[string][]string{"idle": idleWorld, "busy": nil} {
		t.Run(name, func(t *testing.T) {
			runScript(t, traits, func(f *faults, leader string, followers []string) {
				c := f.c
				c.put(leader, "k", contentOf("v"))
				var stalls sync.WaitGroup
				for i, name := range f.world.names() {
					stalls.Go(func() { f.stallDisk(name, wholeDisk, time.Minute+time.Duration(i)*time.Second) })
				}
				defer stalls.Wait()

				time.Sleep(45 * time.Second)
				c.expect("k", contentOf("v"), followers...)
				s := c.status(leader)
				expectWords(t, fmt.Sprint(s.Health, s.Summary, s.Reasons), "failing", "a disk that hangs", "n1, n2, n3 has hung")

				stalls.Wait()
				c.expectWritable(5*time.Second, followers...)
			})
		})
	}
}

// The leader's disk stalls first, so it steps down. The other nodes then stall in the middle of taking over, and grant
// it no leases.
func TestNoNodeExitsWhenSharedDiskStallStartsOnLeader(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		var all sync.WaitGroup
		all.Go(func() { f.stallDisk(leader, wholeDisk, 20*time.Second) })
		all.Go(func() { f.c.timeUntilServed(followers) })

		time.Sleep(time.Second)
		for _, name := range followers {
			all.Go(func() { f.stallDisk(name, wholeDisk, 18*time.Second) })
		}
		all.Wait()
	})
}

// Primaries must not mistake slow Raft commits for lost contact with Raft, and step down repeatedly.
func TestWritesResumeWhenLeaderHangsAndAllDisksAreSlow(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		for _, name := range f.world.names() {
			defer f.slowDisk(name, 700*time.Millisecond)()
		}
		f.c.slowestRequest(longRunning, leader)

		var stall sync.WaitGroup
		defer stall.Wait()
		stall.Go(func() { f.stallDisk(leader, wholeDisk, time.Minute) })
		time.Sleep(longRunning)

		f.c.expectWritable(25*time.Second, followers...)
	})
}

func TestNodeWithHungDiskStaysUpWhenPeerIsDead(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		w.kill(w.healthy[:1])
		time.Sleep(longRunning)

		resume := w.disk(w.slowNode).stall(wholeDisk)
		time.Sleep(30 * time.Second)
		resume()

		c.expectWritable(5*time.Second, w.slowNode)
	})
}

func TestNodeExitsWhenDiskStaysHungAfterSharedStall(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		defer w.disk(w.slowNode).stall(wholeDisk)()
		for _, name := range w.healthy {
			time.AfterFunc(15*time.Second, w.disk(name).stall(wholeDisk))
		}

		c.tasks.Go(func() { c.expectWritable(25*time.Second, w.healthy...) })

		c.expectFailure(w.slowNode, 22*time.Second, "the disk hangs")
		w.kill([]string{w.slowNode})
	})
}

// Two nodes get no leases from each other, and Raft cannot move their partitions.
func TestStatusReportsStalledPrimariesOnOtherNodes(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		defer f.timeline.outage("split, without Raft", f.world.names()...)()
		for _, name := range f.world.names() {
			defer f.machines.disk(name).stall(raftFile)()
		}
		defer f.c.net.stall(followers[0]+":1", followers[1]+":1")()
		time.Sleep(8 * time.Second)

		for _, n := range f.c.status(leader).Nodes {
			if n.Name != leader && (n.NodeReport == nil || n.Stalled != n.Primaries) {
				t.Errorf("%s serves none of its %d partitions, but reports %+v", n.Name, n.Primaries, n.NodeReport)
			}
		}
	})
}

func TestNodeExitsWhenRaftFileHangs(t *testing.T) {
	runWithSlowNode(t, func(c *cluster, w slowNodeCluster) {
		defer w.disk(w.slowNode).stall(raftFile)()
		raft := c.node(w.healthy[0]).Membership().Raft

		c.tasks.Go(func() { raft.CloseTimestamp(c.ctx, raft.Map().Timestamp+1) })

		c.expectFailure(w.slowNode, 11*time.Second, "the Raft log (raft.db)", "the disk hangs")
	})
}

func (c *cluster) expectFailure(name string, within time.Duration, words ...string) {
	c.t.Helper()
	select {
	case <-c.node(name).Done():
		expectWords(c.t, c.node(name).Wait(), words...)
	case <-time.After(within):
		c.t.Errorf("%s lives on after %v", name, within)
	}
}

func TestLoneNodeWaitsForItsDisk(t *testing.T) {
	run := func(name string, limit time.Duration, then func(c *cluster, resume func())) {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				var log logBuffer
				m := newMachines(c, dir, "a")
				m.open("a", func(cfg *Config) { cfg.MaxDiskStall, cfg.Logger = limit, slog.New(slog.NewTextHandler(&log, nil)) })
				c.awaitReady(c.node("a"))

				resume := sync.OnceFunc(m.disk("a").stall(wholeDisk))
				defer resume()
				time.Sleep(node.DefaultMaxDiskStall - 10*time.Second)
				log.expect(t, "WARN", "the disk hangs")
				harness.Must(c.t, c.node("a").Ready())

				then(c, resume)
			})
		})
	}

	run("for ever if it is embedded", 0, func(c *cluster, resume func()) {
		time.Sleep(time.Minute)
		resume()
		c.expectWritable(time.Second, "a")
	})
	run("up to its limit", node.DefaultMaxDiskStall, func(c *cluster, _ func()) {
		c.expectFailure("a", 20*time.Second, "waited for 5", "the disk hangs")
	})
	run("but not when it is stopped", 0, func(c *cluster, _ func()) {
		n := c.node("a")
		c.tasks.Go(func() { n.Close(context.Background()) })
		c.expectFailure("a", 2*time.Second, "the disk hangs")
		c.take("a")
	})
}

func TestWorstDiskIsBypassedAndLaterReportedForReplacement(t *testing.T) {
	runScript(t, []string{"five nodes", "idle"}, func(f *faults, leader string, followers []string) {
		c := f.c
		slices.SortFunc(followers, func(a, b string) int {
			return cmp.Compare(c.node(a).Membership().Record.Node, c.node(b).Membership().Record.Node)
		})
		defer f.slowDisk(followers[0], 70*time.Millisecond)()
		defer f.slowDisk(followers[1], 700*time.Millisecond)()

		c.slowestRequest(30*time.Second, leader)
		c.expectNoSlowerThan(300*time.Millisecond, 10*time.Second, leader)

		c.configure(leader, admin.SettingsChange{ReplaceAfter: time.Minute})
		time.Sleep(40 * time.Second)
		expectWords(t, c.status(leader).Reasons, "stop the node", "dht forget "+followers[1])
	})
}

func TestMildlySlowDiskOnlyAddsStatusNote(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		defer f.slowDisk(followers[0], 50*time.Millisecond)()
		f.c.slowestRequest(20*time.Second, leader)

		s := f.c.status(leader)
		expectWords(t, fmt.Sprint(s.Health, s.Notes), "healthy", "the disk of "+followers[0])
	})
}
