package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"pipelinedht/tests/harness"
)

// scenario runs dht commands on a cluster, under traffic and dht verify. Unlike the measurements it is also a test: it
// fails if a request fails, or if data is wrong.
type scenario struct {
	*sizeBench
	nodes        []*harness.Node
	traffic      *traffic
	stopVerify   func()
	sentByExited byteSize // transfer bytes of exited processes, whose metrics are gone
	backupBytes  byteSize // written to and read from backup files
}

// runOperator takes four nodes through what an operator does in a year.
func runOperator(s *sizeBench) {
	partitions := int(max(s.operatorData/s.partitionData, 1))
	nodes := s.startCluster(4, harness.Spec{}, partitions)
	// Only keys that no client writes can be deleted and restored, or the clients would see old values again.
	hot, cold := newDataset("key-", s.operatorData*3/4, s.operatorValueSize), newDataset("cold-", s.operatorData/4, s.operatorValueSize)
	s.loadDataset(hot, nodes...)
	s.loadDataset(cold, nodes...)
	size := hot.size() + cold.size()
	sc := s.startScenario(fmt.Sprintf("%v a node, partitions of %v", size*3/4, size/byteSize(partitions)), nodes, hot)

	sc.rollingRestart("restart")
	sc.step("join peer5", func() {
		n := sc.startNode("peer5", "", partitions)
		sc.nodes = append(sc.nodes, n)
		sc.runDHT("", n, "join", sc.nodes[0].Address())
	})
	sc.step("kill and replace the counter's primary", sc.replaceCounterPrimary)
	sc.step("three replicas to five", func() { sc.setReplicas(5) })
	sc.step("five replicas to three", func() { sc.setReplicas(3) })

	file := filepath.Join(sc.dataDir("backup"), "file")
	withFile := func(args ...string) {
		sc.runDHT("", sc.nodes[0], append(args, file)...)
		info, err := os.Stat(file)
		sc.must(err)
		sc.backupBytes += byteSize(info.Size())
	}
	sc.step("backup", func() { withFile("backup") })
	sc.step(fmt.Sprint("delete ", cold.size()), func() {
		sc.runDHT("", sc.nodes[0], "del", "-r", "--yes", cold.prefix)
		if left := sc.runDHT("", sc.nodes[0], "keys", cold.prefix).printed; left > 0 {
			sc.Errorf("dht keys still prints %v of the deleted prefix", left)
		}
	})
	sc.step("restore them", func() { withFile("restore", "--prefix", cold.prefix) })
	sc.finish(cold)
}

// runUpgrade upgrades three nodes of the other build, one at a time.
func runUpgrade(s *sizeBench) {
	if s.otherProgram == "" {
		s.printf("\nupgrade is left out: name the program of the last release with -other\n")
		return
	}

	nodes := s.startCluster(3, harness.Spec{Program: s.otherProgram}, s.partitions)
	d := newDataset("key-", s.upgradeData, s.operatorValueSize)
	s.loadDataset(d, nodes...)
	sc := s.startScenario(fmt.Sprintf("%v a node, %d partitions", d.size(), s.partitions), nodes, d)
	before, _, err := featureLevels(nodes[0])
	s.must(err)

	sc.rollingRestart("upgrade")
	var after int
	sc.step("raise the feature level", func() {
		sc.must(sc.await("the feature level has risen", func() (err error) {
			var release int
			if after, release, err = featureLevels(nodes[0]); err == nil && after < release {
				err = fmt.Errorf("it is %d, and the release has %d", after, release)
			}
			return err
		}))
	})

	sc.step("run on", func() { sc.sleep(sc.idleTime) })
	sc.printf("feature level: %d before, %d after\n", before, after)
	sc.finish()
}

// featureLevels returns the feature level in use, and the highest one among the nodes' releases.
func featureLevels(n *harness.Node) (inUse, release int, err error) {
	var ring struct {
		Level int
		Peers []struct{ Level int }
	}
	err = n.JSON("/dht/ring", &ring)
	for _, p := range ring.Peers {
		release = max(release, p.Level)
	}
	return ring.Level, release, err
}

// startScenario starts the traffic and dht verify, and prints the header of the table of steps.
func (s *sizeBench) startScenario(title string, nodes []*harness.Node, d dataset) *scenario {
	s.Helper()
	sc := &scenario{sizeBench: s, nodes: nodes, traffic: s.startTraffic(d, nodes...), stopVerify: s.startVerify(nodes[0])}
	s.printf("\n%-44s%9s%9s%9s%9s%9s%9s%12s\n", title, "s", "moved", "requests", "p99 ms", "max ms", "failed", "at killed")
	sc.step("at rest", func() { s.sleep(s.idleTime) })
	return sc
}

// startVerify starts dht verify. stop interrupts it, prints its verdict, and fails the part if it found a violation.
func (s *sizeBench) startVerify(at *harness.Node) (stop func()) {
	s.Helper()
	ctx, kill := context.WithCancel(s.ctx)
	var stdout, stderr bytes.Buffer
	cmd := command(ctx, "", at, "verify", "--time", "24h")
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	s.Cleanup(func() {
		kill()
		_ = cmd.Wait() // stop has reported the outcome, or the part has failed before
	})
	s.must(cmd.Start())

	return func() {
		s.must(cmd.Process.Signal(os.Interrupt))
		defer time.AfterFunc(s.timeout, kill).Stop()
		if err := cmd.Wait(); err != nil {
			s.Errorf("dht verify: %v\n%s%s", err, &stdout, &stderr)
			return
		}
		s.printf("dht verify, which also sends requests to nodes that are down: %s", &stdout)
	}
}

// step calls do, waits until the cluster has settled, and prints a row. The column "moved" counts the keys and values
// of transfers, and the bytes of backup files.
func (sc *scenario) step(name string, do func()) {
	sc.Helper()
	start, before := time.Now(), sc.movedBytes()
	do()
	sc.must(sc.awaitSettled(sc.nodes))
	took, p := time.Since(start), sc.traffic.takeStats()
	latencyMillis := func(q float64) float64 { return p.latencies.Quantile(q).Seconds() * 1000 }
	sc.printf("%-44s%9.1f%9v%9d%9.1f%9.0f%9d%12d\n", name, took.Seconds(), sc.movedBytes()-before, p.latencies.Count(), latencyMillis(0.99), latencyMillis(1), len(p.failures), p.failedAtKilled)
	sc.checkFailures(name, p)
}

func (sc *scenario) movedBytes() byteSize {
	sc.Helper()
	total := sc.sentByExited + sc.backupBytes
	for _, n := range sc.nodes {
		total += sc.sentBytes(n)
	}
	return total
}

func (sc *scenario) sentBytes(n *harness.Node) byteSize {
	sc.Helper()
	sent, err := n.Metric("dht_transfer_bytes_total")
	sc.must(err)
	return byteSize(sent)
}

// rollingRestart restarts the nodes one by one with the program under test. Like an operator, it proceeds as soon as
// dht ready succeeds.
func (sc *scenario) rollingRestart(name string) {
	sc.step(fmt.Sprintf("rolling %s of %d nodes", name, len(sc.nodes)), func() {
		for _, n := range sc.nodes {
			undo := sc.traffic.routeThrough(harness.Without(sc.nodes, n)[0])
			sc.sentByExited += sc.sentBytes(n)
			sc.must(n.Stop())
			sc.sleep(sc.roundTime) // so that the node misses writes
			n.SetProgram("")
			n.Launch(n.Port)
			sc.runDHT("", n, "ready", "--wait", "--timeout", sc.timeout.String())
			undo()
		}
	})
}

// replaceCounterPrimary kills the primary of the counter, and starts an empty node under its name at another port.
func (sc *scenario) replaceCounterPrimary() {
	place, err := sc.nodes[0].Placement(counterKey)
	sc.must(err)
	victim := sc.nodes[slices.IndexFunc(sc.nodes, func(n *harness.Node) bool { return n.Name == place.Primary.Name })]
	survivor := harness.Without(sc.nodes, victim)[0]
	sc.traffic.beforeKill(victim, survivor)
	sc.sentByExited += sc.sentBytes(victim)
	sc.kill(victim, survivor)
	victim.Launch(harness.FreePort(sc), "--join", survivor.Address())
}

func (sc *scenario) setReplicas(count int) {
	sc.runDHT("", sc.nodes[0], "config", "replicas", strconv.Itoa(count))
	sc.must(sc.await(fmt.Sprintf("all partitions have %d replicas", count), func() error {
		ring, err := sc.nodes[0].Ring()
		if err != nil {
			return err
		}
		if p := slices.IndexFunc(ring.Table, func(row harness.RingRow) bool { return len(row.InSync) != count }); p >= 0 {
			return fmt.Errorf("partition %d has %d", p, len(ring.Table[p].InSync))
		}
		return nil
	}))
}

// finish checks the history, the data and the status.
func (sc *scenario) finish(cold ...dataset) {
	sc.stopVerify()
	sc.checkData(sc.traffic, cold...)
	sc.runDHT("", sc.nodes[0], "status") // fails unless the cluster is healthy
	sc.printPeakMemory(sc.nodes...)
}
