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

// operation is a cluster that is operated by the dht commands, under traffic and dht verify. Unlike the
// measurements it judges: it fails if a request fails, or if data is wrong.
type operation struct {
	*sized
	nodes      []*harness.Node
	traffic    *traffic
	endVerify  func()
	sentBefore amount // in transfers, by processes that have ended
	inFile     amount // written to backups, and read from them
}

// runOperator takes four nodes through what an operator does in a year.
func runOperator(s *sized) {
	partitions := int(max(s.operatorData/s.partitionData, 1))
	nodes := s.startCluster(4, harness.Spec{}, partitions)
	// Only keys that no client writes can be deleted and restored, or the clients would see old values again.
	hot, cold := newDataset("key-", s.operatorData*3/4, s.operatorValue), newDataset("cold-", s.operatorData/4, s.operatorValue)
	s.put(hot, nodes...)
	s.put(cold, nodes...)
	size := hot.size() + cold.size()
	o := s.operate(fmt.Sprintf("%v a node, partitions of %v", size*3/4, size/amount(partitions)), nodes, hot)

	o.rollingRestart("restart")
	o.step("join peer5", func() {
		n := o.startNode("peer5", "", partitions)
		o.nodes = append(o.nodes, n)
		o.dht("", n, "join", o.nodes[0].Address())
	})
	o.step("kill and replace the counter's primary", o.replace)
	o.step("three replicas to five", func() { o.setReplicas(5) })
	o.step("five replicas to three", func() { o.setReplicas(3) })

	file := filepath.Join(o.dataDir("backup"), "file")
	withFile := func(args ...string) {
		o.dht("", o.nodes[0], append(args, file)...)
		info, err := os.Stat(file)
		o.must(err)
		o.inFile += amount(info.Size())
	}
	o.step("backup", func() { withFile("backup") })
	o.step(fmt.Sprint("delete ", cold.size()), func() {
		o.dht("", o.nodes[0], "del", "-r", "--yes", cold.prefix)
		if left := o.dht("", o.nodes[0], "keys", cold.prefix).printed; left > 0 {
			o.Errorf("dht keys still prints %v of the deleted prefix", left)
		}
	})
	o.step("restore them", func() { withFile("restore", "--prefix", cold.prefix) })
	o.finish(cold)
}

// runUpgrade upgrades three nodes of the other build, one at a time.
func runUpgrade(s *sized) {
	if s.other == "" {
		s.printf("\nupgrade is left out: name the program of the last release with -other\n")
		return
	}
	nodes, d := s.startCluster(3, harness.Spec{Program: s.other}, s.partitions), newDataset("key-", s.upgradeData, s.operatorValue)
	s.put(d, nodes...)
	o := s.operate(fmt.Sprintf("%v a node, %d partitions", d.size(), s.partitions), nodes, d)
	before, _, err := levels(nodes[0])
	s.must(err)
	o.rollingRestart("upgrade")
	var after int
	o.step("raise the feature level", func() {
		o.must(o.await("the feature level has risen", func() (err error) {
			var release int
			if after, release, err = levels(nodes[0]); err == nil && after < release {
				err = fmt.Errorf("it is %d, and the release has %d", after, release)
			}
			return err
		}))
	})
	o.step("run on", func() { o.sleep(o.idle) })
	o.printf("feature level: %d before, %d after\n", before, after)
	o.finish()
}

// levels returns the feature level in use, and the highest one among the nodes' releases.
func levels(n *harness.Node) (inUse, release int, err error) {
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

// operate starts the traffic and dht verify, and prints the head of the table of steps.
func (s *sized) operate(title string, nodes []*harness.Node, d dataset) *operation {
	s.Helper()
	o := &operation{sized: s, nodes: nodes, traffic: s.startTraffic(d, nodes...), endVerify: s.startVerify(nodes[0])}
	s.printf("\n%-44s%9s%9s%9s%9s%9s%9s%12s\n", title, "s", "moved", "requests", "p99 ms", "max ms", "failed", "at killed")
	o.step("at rest", func() { s.sleep(s.idle) })
	return o
}

// startVerify starts dht verify. end interrupts it, prints its verdict, and fails the part if it has found something.
func (s *sized) startVerify(at *harness.Node) (end func()) {
	s.Helper()
	ctx, kill := context.WithCancel(s.ctx)
	var stdout, stderr bytes.Buffer
	cmd := command(ctx, "", at, "verify", "--time", "24h")
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	s.Cleanup(func() {
		kill()
		_ = cmd.Wait() // end has reported the outcome, or the part has failed before
	})
	s.must(cmd.Start())
	return func() {
		s.must(cmd.Process.Signal(os.Interrupt))
		defer time.AfterFunc(s.timeout, kill).Stop()
		if err := cmd.Wait(); err != nil {
			s.Errorf("dht verify: %v\n%s%s", err, &stdout, &stderr)
			return
		}
		s.printf("dht verify, which also asks nodes that are down: %s", &stdout)
	}
}

// step does something, waits until the cluster has settled, and prints a row. Moved are the keys and values of
// transfers, and the bytes of backup files.
func (o *operation) step(name string, do func()) {
	o.Helper()
	begun, before := time.Now(), o.moved()
	do()
	o.must(o.awaitSettled(o.nodes))
	took, p := time.Since(begun), o.traffic.take()
	ms := func(q float64) float64 { return p.latencies.Quantile(q).Seconds() * 1000 }
	o.printf("%-44s%9.1f%9v%9d%9.1f%9.0f%9d%12d\n", name, took.Seconds(), o.moved()-before, p.latencies.Count(), ms(0.99), ms(1), len(p.failures), p.atKilled)
	o.checkFailures(name, p)
}

func (o *operation) moved() amount {
	o.Helper()
	total := o.sentBefore + o.inFile
	for _, n := range o.nodes {
		total += o.sent(n)
	}
	return total
}

func (o *operation) sent(n *harness.Node) amount {
	o.Helper()
	sent, err := n.Metric("dht_transfer_bytes_total")
	o.must(err)
	return amount(sent)
}

// rollingRestart restarts one node after the other with the program under test. Like an operator, it goes on to
// the next node as soon as dht ready says so.
func (o *operation) rollingRestart(name string) {
	o.step(fmt.Sprintf("rolling %s of %d nodes", name, len(o.nodes)), func() {
		for _, n := range o.nodes {
			undo := o.traffic.onlyThrough(harness.Without(o.nodes, n)[0])
			o.sentBefore += o.sent(n)
			o.must(n.Stop())
			o.sleep(o.time) // so that the node misses writes
			n.SetProgram("")
			n.Launch(n.Port)
			o.dht("", n, "ready", "--wait", "--timeout", o.timeout.String())
			undo()
		}
	})
}

// replace kills the primary of the counter, and starts an empty node under its name at another port.
func (o *operation) replace() {
	place, err := o.nodes[0].Placement(counterKey)
	o.must(err)
	victim := o.nodes[slices.IndexFunc(o.nodes, func(n *harness.Node) bool { return n.Name == place.Primary.Name })]
	survivor := harness.Without(o.nodes, victim)[0]
	o.traffic.beforeKill(victim, survivor)
	o.sentBefore += o.sent(victim)
	o.kill(victim, survivor)
	victim.Launch(harness.FreePort(o), "--join", survivor.Address())
}

func (o *operation) setReplicas(count int) {
	o.dht("", o.nodes[0], "config", "replicas", strconv.Itoa(count))
	o.must(o.await(fmt.Sprintf("all partitions have %d replicas", count), func() error {
		ring, err := o.nodes[0].Ring()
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
func (o *operation) finish(cold ...dataset) {
	o.endVerify()
	o.checkData(o.traffic, cold...)
	o.dht("", o.nodes[0], "status") // fails unless the cluster is healthy
	o.printPeakMemory(o.nodes...)
}
