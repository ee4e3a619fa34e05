package main

import (
	"slices"
	"sync"
	"time"

	"pipelinedht/tests/harness"
)

// measureFailover measures how long writes are unavailable when one node of three is killed, or stopped by SIGTERM.
// The nodes take turns as the victim.
func measureFailover(b *bench) {
	nodes := harness.DurableCluster(b, 3, b.nodeFlags()...)
	keys := harness.KeyOfEachPartition(len(harness.AwaitSettled(b, nodes).Table))

	b.printf("\nthree nodes, three replicas, fsynced: time until all partitions of a lost node are served\n")
	b.printf("%-44s%9s%9s%9s\n", "", "p50 s", "p99 s", "max s")
	for _, loss := range []struct {
		name string
		stop func(*harness.Node)
	}{
		{"kill -9", (*harness.Node).Kill},
		{"SIGTERM", func(n *harness.Node) { b.must(n.Stop()) }},
	} {
		var durations []time.Duration
		for i := range b.failovers {
			durations = append(durations, b.failover(nodes, nodes[i%3], keys, loss.stop))
		}

		slices.Sort(durations)
		at := func(q float64) float64 { return durations[int(q*float64(len(durations)-1)+0.5)].Seconds() }
		b.printf("%-44s%9.2f%9.2f%9.2f\n", loss.name, at(0.50), at(0.99), at(1))
	}
}

// failover stops victim, and returns the time until each partition that it was primary for has accepted a write through
// another node. Then it restarts victim.
func (b *bench) failover(nodes []*harness.Node, victim *harness.Node, keys []string, stop func(*harness.Node)) time.Duration {
	b.Helper()
	others := harness.Without(nodes, victim)
	ring := harness.AwaitSettled(b, nodes)
	names := ring.Names()

	start := time.Now()
	stop(victim)
	var wg sync.WaitGroup
	for p, placement := range ring.Table {
		if names[placement.Primary] == victim.Name {
			wg.Go(func() {
				for others[p%2].Put(keys[p], "v") != nil && b.ctx.Err() == nil {
				}
			})
		}
	}
	wg.Wait()
	took := time.Since(start)

	victim.Restart()
	harness.AwaitSettled(b, nodes)
	return took
}
